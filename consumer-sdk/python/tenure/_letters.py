"""Dead letters."""

from dataclasses import dataclass

from ._native import Message


@dataclass(frozen=True)
class DeadLetter:
    """A record that was rejected or could not be decoded. Its value is in `message.payload`."""

    id: str
    """The record's idempotency key."""
    reason: str
    """Why the record was rejected."""
    message: Message[None]
    """The undecoded record."""


@dataclass(frozen=True)
class RetryReport:
    """The result of `Service.retry_dead_letters`."""

    handled: int
    """The number of letters that succeeded."""
    failed: dict[str, str]
    """The error of each remaining letter, by ID."""
