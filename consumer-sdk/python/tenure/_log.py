"""Forwards Rust's log to the logger `tenure`, and escapes what records put into that log."""

import logging
import threading
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from . import _native
from ._errors import describe, ungroup

POLL_SECONDS = 0.1

# The causes of an exception can form a cycle.
CAUSES_MAX = 10

# `extra` cannot replace these attributes of a log record.
RESERVED = {*vars(logging.makeLogRecord({})), "message", "asctime"}

logger = logging.getLogger("tenure")


@contextmanager
def forward_log() -> Iterator[None]:
    _native.set_log_level(logger.getEffectiveLevel())
    ended = threading.Event()
    thread = threading.Thread(target=_poll, args=[ended], name="tenure-log", daemon=True)
    thread.start()

    try:
        yield
    finally:
        ended.set()
        thread.join()


def log(
    level: int, text: str, fields: Mapping[str, object], error: BaseException | None = None
) -> None:
    """Logs one line, with `fields` as attributes of the record."""
    if not logger.isEnabledFor(level):
        return

    details = (type(error), error, error.__traceback__) if error else None
    record = logger.makeRecord(logger.name, level, __file__, 0, escape(text), (), details)
    if error:
        # A formatter prints this instead of formatting the exception again.
        record.exc_text = _traceback(error)

    # A record factory may have set an attribute of the same name.
    for name, value in fields.items():
        name = f"tenure_{name}" if name in RESERVED else name
        setattr(record, name, escape(value) if isinstance(value, str) else value)
    logger.handle(record)


def log_failure(
    level: int, message: str, cause: str, fields: Mapping[str, object], error: BaseException | None
) -> None:
    """Logs each failure and each traceback once. Rust counts the repetitions of a `group`."""
    group = str(fields["group"])
    text = f"{message}: {cause}"
    is_new = _native.is_new_failure(group, message, cause)

    if error is not None and _native.is_new_traceback(group, _frames(error)):
        log(level, text, fields, error)
    elif is_new:
        log(level, text, fields)
    else:
        log(logging.DEBUG, text, fields, error)


def log_failed_callback(error: Exception, fields: Mapping[str, object]) -> None:
    message = "a commit callback failed, and is not retried"
    log_failure(logging.ERROR, message, describe(error, None), fields, error)


def escape(text: str) -> str:
    """Replaces line breaks, terminal sequences and other unprintable characters."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def _frames(error: BaseException) -> str:
    """Identifies a traceback without its messages, which may quote a record."""
    parts: list[object] = []
    link: BaseException | None = ungroup(error)
    for _ in range(CAUSES_MAX):
        if link is None:
            break
        parts.append(type(link).__qualname__)
        for frame, line in traceback.walk_tb(link.__traceback__):
            parts.append((frame.f_code.co_filename, line))
        link = link.__cause__ or link.__context__
    return ascii(parts)


def _traceback(error: BaseException) -> str:
    lines = []
    for chunk in traceback.format_exception(error):
        # Frames, groups and separators begin with white space. The rest quotes the exception.
        chunk = chunk.removesuffix("\n")
        lines += chunk.split("\n") if chunk[:1].isspace() else [chunk]
    return "\n".join(map(escape, lines))


def _poll(ended: threading.Event) -> None:
    is_last = False
    while not is_last:
        is_last = ended.wait(POLL_SECONDS)
        for level, line, fields in _native.take_log():
            log(level, line, fields)
