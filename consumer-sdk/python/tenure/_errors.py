"""Exceptions, and how they are described to Rust."""

import os
import sys
import traceback
from datetime import timedelta
from typing import NamedTuple

from ._native import Error

# The coordinator gets no text after this separator. `details.rs` has the rules.
DETAILS = "; details: "

HAS_BEGUN = (
    "the fence begins the transaction before the handler, so set an isolation level on the pool, "
    "the engine or Django's DATABASES, and move work that needs another transaction to a "
    "`before` step"
)


class Reject(Exception):
    """Declares a record invalid: its writes are rolled back, and it becomes a dead letter.

    Decoders, `before` steps and handlers may raise it. Every other exception is retried.
    """


class RetryAfter(Exception):
    """Defers a record: its writes are rolled back, and it is handled again after `delay`.

    `delay` is a timedelta or a number of seconds. With a negative one, the record is due at once.
    At the attempt `attempts_max` it becomes a dead letter instead.

    With a database, the partition continues, so later records of the key overtake this one.
    Without one, the record waits as after a `Pause`, which never ends without `dead_letter_topic`.
    """

    def __init__(self, delay: float | timedelta, reason: str = "") -> None:
        super().__init__(delay, reason)
        self.seconds = _seconds(delay)
        self.reason = reason

    def __str__(self) -> str:
        return str(self.reason) or f"retry after {self.seconds:g} s"


class Pause(Exception):
    """Makes a record wait in order: its writes are rolled back, and it comes again after `delay`.

    `delay` is a timedelta or a number of seconds, and operators see `reason` meanwhile. A pause
    counts neither as an attempt nor as a failure.

    From a `before` step or a handler with `parallel_keys`, it holds up only the later records of
    its key. From a decoder or any other handler, it holds up the partition.
    """

    def __init__(self, delay: float | timedelta, reason: str = "") -> None:
        super().__init__(delay, reason)
        self.seconds = _seconds(delay)
        self.reason = reason

    def __str__(self) -> str:
        return str(self.reason) or f"pause for {self.seconds:g} s"


class Skip(Exception):
    """Ignores a record on purpose: its writes are rolled back, and it is only counted."""


class LockLost(Error):
    """The lock has been revoked, or its lease has expired."""


class Diagnosis(NamedTuple):
    """The fields of a database error."""

    code: str | None = None
    detail: str | None = None
    routine: str | None = None


def _seconds(delay: float | timedelta) -> float:
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    # NaN satisfies neither comparison.
    if not isinstance(seconds, int | float) or not (seconds >= 0 or seconds < 0):
        raise ValueError(f"the delay must be a timedelta or a number of seconds, not {delay!r}")
    return max(seconds, 0)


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
    """Returns the exception that stands for a group: the one that gives up least."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    return min(map(ungroup, error.exceptions), key=_finality)


def _finality(error: BaseException) -> int:
    kinds = enumerate((Pause, RetryAfter, Reject, Skip), start=1)
    return next((rank for rank, kind in kinds if isinstance(error, kind)), 0)


def decision_of(error: BaseException) -> tuple[str, float] | None:
    """Returns what an exception requests for its record, and after how many seconds."""
    if isinstance(error, Pause):
        return "pause", error.seconds
    if isinstance(error, RetryAfter):
        return "defer", error.seconds
    if isinstance(error, Reject):
        return "reject", 0
    return ("skip", 0) if isinstance(error, Skip) else None


def describe(error: BaseException, code: str | None) -> str:
    """Returns one line of valid UTF-8."""
    # Unlike str(), this tolerates a `__str__` that raises.
    text = str(traceback.TracebackException(type(error), error, None, limit=0))
    if not isinstance(error, Reject | RetryAfter | Pause | Error) or not text:
        # SQLAlchemy puts its notes, such as one on autoflush, before the cause.
        for note in notes if isinstance(notes := vars(error).get("detail"), list) else ():
            text = text.removeprefix(f"({note})\n")

        # The further lines of a database error contain row values.
        first_line = text.partition("\n")[0]
        text = f"{type(error).__name__}: {first_line}"

    if code:
        text += f" ({code})"
    return _one_line(text)


def report(error: BaseException, code: str | None, advice: str = "") -> str:
    """Like `describe`, but a message that may quote a record follows a summary, as its details."""
    if isinstance(error, Reject) and error.args and isinstance(error.args[0], BaseException):
        error = error.args[0]
    if isinstance(error, Reject | RetryAfter | Pause | Error):
        return describe(error, code) + advice

    kind = type(error).__name__
    summary = _one_line(kind + _place(error) + (f" ({code})" if code else "") + advice)
    message = describe(error, None).removeprefix(f"{kind}:").strip()
    return summary + DETAILS + message if message else summary


def summarize(error: BaseException) -> str:
    """Describes an error without the script that follows its first paragraph."""
    summary, _, script = str(error).partition("\n\n") if isinstance(error, Error) else ("", "", "")
    if script:
        return f"{describe(Error(summary), None)} (see the exception)"
    return describe(error, None)


def _place(error: BaseException) -> str:
    """The innermost line of the application. If that is installed as a package, the outermost."""
    places = []
    for frame, line in traceback.walk_tb(error.__traceback__):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        # Libraries such as SQLAlchemy generate functions, whose file is a text in angle brackets.
        is_generated = frame.f_code.co_filename.startswith("<")
        if package != __package__ and package not in sys.stdlib_module_names and not is_generated:
            places.append(f"{frame.f_code.co_filename}:{line}")

    own = [place for place in places if f"-packages{os.sep}" not in place] or places[:1]
    return f" at {os.path.basename(own[-1])}" if own else ""


def _one_line(text: str) -> str:
    return " ".join(text.split()).encode(errors="backslashreplace").decode()
