"""Dead letters."""

from dataclasses import dataclass

from ._native import Message


@dataclass(frozen=True)
class DeadLetter:
    """A record that was rejected or could not be decoded. Its value is in `message.payload`."""

    id: str
    reason: str
    message: Message[None]


@dataclass(frozen=True)
class RetryReport:
    """The number of dead letters that were handled, and the error of each remaining one by ID."""

    handled: int
    failed: dict[str, str]
