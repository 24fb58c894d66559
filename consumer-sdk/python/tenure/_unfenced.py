"""Reports the writes that a handler makes on another connection than its own."""

import logging
import re
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType

from ._log import log

COMMENT_OR_STRING = re.compile(r"--[^\n]*|/\*.*?\*/|'[^']*'", re.DOTALL)
WRITE = re.compile(
    r"\b(?:(?:INSERT(?:\s+OR\s+\w+)?|MERGE|REPLACE)\s+INTO|DELETE\s+FROM)\s+[\w.\"]+"
    r"|\bUPDATE\s+[\w.\"]+(?=(?:\s+\S+){0,2}?\s+SET\b)"
    r"|^\s*TRUNCATE\b|\btenure_publish\w*(?=\s*\()",
    re.IGNORECASE,
)

# Their frames lie between the user's code and a statement.
LIBRARIES = {"contextlib", "django", "flask_sqlalchemy", "sqlalchemy", "sqlmodel", "tenure"}

# A drill sets this to the dictionary that its service fills.
drilled: ContextVar[dict[str, str] | None] = ContextVar("tenure_unfenced", default=None)


class UnfencedWrites:
    """Warns once for each place in the code, while one service runs."""

    def __init__(self) -> None:
        found = drilled.get()
        self._by_place = {} if found is None else found

    def note(self, statement: str) -> None:
        """Must be called on the stack that executes the statement."""
        if not (write := write_in(statement)):
            return

        place = _place()
        text = f"{write} at {place}" if place else f"{write} in a task of the handler"
        if self._by_place.setdefault(place or write, text) is text:
            advice = "write through `tx`, or pass the global session as database="
            warning = f"a write on another connection is not fenced and can repeat: {text}"
            log(logging.WARNING, f"{warning}; {advice}", {})


def write_in(statement: str) -> str | None:
    """Returns the verb and the table of a statement that writes, which contain no row values."""
    found = WRITE.search(COMMENT_OR_STRING.sub(" ", statement))
    return " ".join(found[0].split()) if found else None


def _place() -> str | None:
    for frame in _frames():
        module = frame.f_globals.get("__name__", "")
        # The frames beyond these have started the service, not the statement.
        if module.startswith(("asyncio.", "tenure._lane", "tenure._dispatcher")):
            return None
        if module.partition(".")[0] not in LIBRARIES:
            return f"{frame.f_code.co_filename}:{frame.f_lineno}"
    return None


def _frames() -> Iterator[FrameType]:
    """SQLAlchemy runs an async statement in a greenlet, whose parent has the caller's frames."""
    frame: FrameType | None = sys._getframe()
    greenlets = sys.modules.get("greenlet")
    greenlet = greenlets.getcurrent() if greenlets else None

    while frame:
        yield frame
        frame = frame.f_back
        if frame is None and greenlet is not None and (greenlet := greenlet.parent) is not None:
            frame = greenlet.gr_frame
