"""PostgreSQL through asyncpg."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import asyncpg

from .._native import Settings
from .._queue import Queue
from .._wires.asyncpg import AsyncpgWire, check_parameters, connect
from .asyncpg_queue import AsyncpgQueue, Flushing
from .base import Driver
from .hosts import Hosts
from .layered import Attempt, Layered
from .url import connection_parameters


class Asyncpg(Layered):
    _discards_on_rollback = True

    def __init__(self, acquire: Callable[[], Awaitable[Any]], pool: Any = None) -> None:
        super().__init__(AsyncpgWire, is_borrowed=pool is not None)
        self._acquire = acquire
        self._pool = pool

    async def _connect(self) -> Any:
        connection = await self._acquire()
        if self._pool is not None:
            self._checkout.push_async_callback(self._pool.release, connection)
        return connection

    async def _begin(self) -> None:
        # Within this transaction, those of a handler are savepoints.
        transaction = self._wire.raw.transaction()
        await transaction.start()

        async def end(error_type: object, *_: object) -> None:
            if not error_type:
                await transaction.commit()
            elif not self._wire.is_closed:
                await transaction.rollback()

        self._transaction.push_async_exit(end)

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
    return Driver("postgres-pool", partial(Asyncpg, pool.acquire, pool), pool.get_max_size())
