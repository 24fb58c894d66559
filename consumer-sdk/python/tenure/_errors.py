"""Exceptions, and how they are described to Rust."""

import traceback
from typing import NamedTuple

from ._native import Error


class Reject(Exception):
    """Declares a record invalid: its writes are rolled back, and it becomes a dead letter.

    Decoders, `before` steps and handlers may raise it. Every other exception is retried.
    """


class LockLost(Error):
    """The lock has been revoked, or its lease has expired."""


class Diagnosis(NamedTuple):
    """The fields of a database error."""

    code: str | None = None
    detail: str | None = None
    routine: str | None = None


def causes(error: BaseException) -> list[BaseException]:
    """Returns an exception and those that led to it, even if they are hidden by `from None`."""
    found = [error]
    for each in found:
        members = each.exceptions if isinstance(each, BaseExceptionGroup) else ()
        for cause in (each.__cause__, each.__context__, *members):
            if cause is not None and not any(cause is known for known in found):
                found.append(cause)
    return found


def ungroup(error: BaseException) -> BaseException:
    """Returns the exception that stands for a group: a `Reject` only if all of them are."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    return min(map(ungroup, error.exceptions), key=lambda each: isinstance(each, Reject))


def describe(error: BaseException, code: str | None) -> str:
    """Returns one line of valid UTF-8."""
    # Unlike str(), this tolerates a `__str__` that raises.
    text = str(traceback.TracebackException(type(error), error, None, limit=0))
    if not isinstance(error, Reject | Error) or not text:
        # The further lines of a database error contain row values.
        first_line = text.partition("\n")[0]
        text = f"{type(error).__name__}: {first_line}"

    if code:
        text += f" ({code})"
    return " ".join(text.split()).encode(errors="backslashreplace").decode()
