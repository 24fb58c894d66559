"""Handles SIGINT and SIGTERM while a service runs, but not in its forked children."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

SIGNALS = signal.SIGINT, signal.SIGTERM

_previous: dict[int, Any] = {}
_forking = threading.local()


@contextmanager
def on_termination(stop: Callable[[], None]) -> Iterator[None]:
    """The first signal calls `stop`, and a second one has its usual effect."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def handle(*_: object) -> None:
        _restore()
        stop()

    for number in SIGNALS:
        _previous[number] = signal.signal(number, handle) or signal.SIG_DFL
    try:
        yield
    finally:
        _restore()


def _restore() -> None:
    while _previous:
        signal.signal(*_previous.popitem())


def _block() -> None:
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


os.register_at_fork(after_in_child=_restore)
# Python discards a signal that reaches a child before its handlers are restored.
os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_unblock)
