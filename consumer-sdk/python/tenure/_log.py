"""Forwards Rust's log to the logger `tenure`."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from . import _native

POLL_SECONDS = 0.1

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


def _poll(ended: threading.Event) -> None:
    is_last = False
    while not is_last:
        is_last = ended.wait(POLL_SECONDS)
        for level, line in _native.take_log():
            logger.log(level, line)
