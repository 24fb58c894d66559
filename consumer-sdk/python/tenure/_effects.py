"""What one call of a handler has requested beside its statements."""

import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any

from ._native import Error


class Effects:
    def __init__(self, is_async: bool) -> None:
        self.is_async = is_async
        self.is_running = True
        self.callbacks: list[Callable[[], object]] = []
        self.publications: list[Coroutine[Any, Any, None]] = []

    def check_published(self) -> None:
        """Fails if the handler has returned without waiting for `publish_async`."""
        states = [inspect.getcoroutinestate(each) for each in self.publications]
        if any(state != inspect.CORO_CLOSED for state in states):
            raise Error("the handler must await publish_async()")


current: ContextVar[Effects | None] = ContextVar("tenure_effects", default=None)


def after_commit(callback: Callable[[], object]) -> None:
    """Calls `callback()` once the handler's transaction has committed, never after a rollback.

    It runs at most once: a crash or a lost response to the commit loses it, and its exception is
    only logged. It may be async if the handler is.

    Callbacks run in the order of the records, and every partition of their transaction waits for
    them; with `parallel_keys`, only their key does. On PostgreSQL, that wait ends once one callback
    has run for 10 s; the remaining callbacks then run late, out of order. The Django callbacks of
    one handler call count as one, and precede those of `tenure.after_commit`.
    """
    effects = current.get()
    if effects is None or not effects.is_running:
        raise Error("only a running handler can call after_commit()")
    if not callable(callback):
        raise TypeError("after_commit() takes a function: write after_commit(lambda: ...)")
    if inspect.iscoroutinefunction(callback) and not effects.is_async:
        raise TypeError("the callback is async, but the handler is not")

    effects.callbacks.append(callback)
