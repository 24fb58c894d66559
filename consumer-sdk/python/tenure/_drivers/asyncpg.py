"""PostgreSQL through asyncpg."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import asyncpg

from .._native import Settings
from .._queue import Queue
from .._wires import Rows
from .._wires.asyncpg import AsyncpgWire, check_parameters, connect, disconnect
from .asyncpg_queue import AsyncpgQueue, Flushing
from .base import Driver
from .hosts import Hosts
from .layered import Attempt, Layered
from .url import connection_parameters


class Asyncpg(Layered):
    _wire: AsyncpgWire
    _commits_in_script = True

    def __init__(self, acquire: Callable[[], Awaitable[Any]], pool: Any = None) -> None:
        super().__init__(AsyncpgWire, is_borrowed=pool is not None)
        self._acquire = acquire
        self._pool = pool

    @property
    def can_chain(self) -> bool:
        """A pool resets the session of each connection that it gets back."""
        return self._pool is None

    async def execute(self, sql: str) -> Rows:
        return await self._wire.execute(sql if self._wire.in_transaction else f"BEGIN; {sql}")

    def after_fork(self) -> None:
        super().after_fork()
        # The parent can take any connection of the pool for its next transaction.
        for holder in getattr(self._pool, "_holders", ()):
            if holder._con is not None:
                disconnect(holder._con)

    async def _connect(self) -> Any:
        connection = await self._acquire()
        if self._pool is not None:
            self._checkout.push_async_callback(self._pool.release, connection)
        return connection

    async def _begin(self) -> None:
        # This makes a handler's transactions savepoints, without the round trip of `start`.
        connection = self._wire.connection
        connection._top_xact = connection.transaction()
        self._transaction.push_async_exit(self._end)

        if not self._attempt:
            await self._wire.execute("BEGIN")

    async def _end(self, error_type: object, *_: object) -> None:
        wire = self._wire
        wire.connection._top_xact = None
        if wire.in_transaction and not wire.is_closed:
            await wire.execute("ROLLBACK" if error_type else "COMMIT")

    def _new_queue(self) -> Queue:
        return AsyncpgQueue(self._wire.raw)

    async def _argument(self, attempt: Attempt) -> object:
        return Flushing(self._wire.raw, attempt)


def connector(settings: Settings) -> Callable[[], Awaitable[Any]]:
    parameters = connection_parameters(settings)
    check_parameters(parameters)
    return Hosts(settings, parameters, connect, is_async=True).connect


def driver(pool: Any, settings: Settings) -> Driver:
    if pool is None:
        return Driver("postgres", partial(Asyncpg, connector(settings)))

    if not isinstance(pool, asyncpg.Pool):
        raise TypeError(f"database= must be an asyncpg.Pool, not {type(pool).__name__}")

    borrow = partial(Asyncpg, pool.acquire, pool)
    return Driver("postgres-pool", borrow, pool.get_max_size(), pool.expire_connections)
