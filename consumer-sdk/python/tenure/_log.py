"""Forwards Rust's log to the logger `tenure`, and escapes what records put into that log."""

import logging
import threading
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from . import _native
from ._errors import describe

POLL_SECONDS = 0.1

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


def log_failed_callback(error: Exception, fields: Mapping[str, object]) -> None:
    text = f"a commit callback failed, and is not retried: {describe(error, None)}"
    log(logging.ERROR, text, fields, error)


def escape(text: str) -> str:
    """Replaces line breaks, terminal sequences and other unprintable characters."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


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
