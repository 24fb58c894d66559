"""Lets a lane interrupt a connection that its pool has not handed over yet.

A pool may test an idle connection first, as with SQLAlchemy's `pool_pre_ping`. On a silent
connection that test never returns, and would keep the lane's thread and its place in the pool.
"""

import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from inspect import iscoroutinefunction
from typing import Any

from .._errors import causes
from .._wires import Wire

# By module, the exception with which a pool stops waiting for a connection.
POOL_TIMEOUTS = {"psycopg_pool": "PoolTimeout", "sqlalchemy.exc": "TimeoutError"}

# Unset in the application's own threads and tasks, which share the pool.
_current: ContextVar["Checkout | None"] = ContextVar("tenure_checkout", default=None)


class Checkout:
    """One lane's requests for a connection."""

    def __init__(self, wire_type: type[Wire]) -> None:
        self._wire_type = wire_type
        self._candidate: Wire | None = None
        # Never reset, because only a lane that is closing is interrupted.
        self.is_interrupted = False

    async def run(self, connecting: Awaitable[Any]) -> Any:
        token = _current.set(self)
        try:
            return await connecting
        finally:
            self.forget()
            _current.reset(token)

    def watch(self, raw: object) -> None:
        self.forget()
        self._candidate = self._wire_type(raw)
        if self.is_interrupted:
            self._candidate.interrupt()

    def forget(self) -> None:
        if wire := self._candidate:
            self._candidate = None
            wire.detach()

    def interrupt(self) -> None:
        self.is_interrupted = True
        if wire := self._candidate:
            wire.interrupt()


class WatchedCheck:
    """Replaces a pool's test. `unwrap` finds the library's connection in the test's argument."""

    def __init__(self, check: Callable[[Any], Any], unwrap: Callable[[Any], object]) -> None:
        self._check = check
        self._unwrap = unwrap

    def __call__(self, connection: object) -> Any:
        with _watching(self._unwrap(connection)) as is_needed:
            return self._check(connection) if is_needed else True


class AsyncWatchedCheck(WatchedCheck):
    async def __call__(self, connection: object) -> Any:
        with _watching(self._unwrap(connection)) as is_needed:
            return await self._check(connection) if is_needed else True


def is_pool_timeout(error: BaseException) -> bool:
    kinds = [getattr(sys.modules.get(module), name, ()) for module, name in POOL_TIMEOUTS.items()]
    return any(isinstance(cause, tuple(kinds)) for cause in causes(error))


def watch_connection(raw: object) -> None:
    """Watches a connection until the end of the checkout, if a lane has requested it."""
    if checkout := _current.get():
        checkout.watch(raw)


def watch_psycopg_pool(pool: Any) -> None:
    check = getattr(pool, "_check", None)
    if check and not isinstance(check, WatchedCheck):
        kind = AsyncWatchedCheck if iscoroutinefunction(pool.getconn) else WatchedCheck
        pool._check = kind(check, lambda connection: connection)


@contextmanager
def _watching(raw: object) -> Iterator[bool]:
    """Yields whether the test is needed."""
    checkout = _current.get()
    if checkout is None:
        yield True
        return

    # The first test was interrupted, and the pool offers its next connection. If every test failed,
    # the pool would lose all its connections, so this one passes and the lane discards it.
    if checkout.is_interrupted:
        yield False
        return

    checkout.watch(raw)
    try:
        yield True
    finally:
        checkout.forget()
