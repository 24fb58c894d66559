"""PostgreSQL through psycopg 3."""

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

import psycopg
from psycopg.pq import ExecStatus, TransactionStatus

from .._native import Error, Settings
from .base import Driver, Rows
from .postgres import Postgres, connection_parameters, enter, resolve


class Psycopg(Postgres):
    def __init__(self, acquire: Callable[[], Any], pool: Any = None) -> None:
        super().__init__(is_borrowed=pool is not None)
        self._acquire = acquire
        self._pool = pool

    async def _connect(self) -> Any:
        connection = await resolve(self._acquire())
        if self._pool is not None:
            self._checkout.push_async_callback(self._put_back, connection, connection.autocommit)

        # Otherwise the statements after a handler's ROLLBACK would commit without the fence.
        if connection.autocommit:
            await resolve(connection.set_autocommit(False))
        return connection

    async def _discard(self) -> None:
        # With a pool's `close_returns`, close() would keep the connection.
        self._raw.pgconn.finish()

    async def _put_back(self, connection: Any, autocommit: bool) -> None:
        try:
            if autocommit and not connection.closed:
                await resolve(connection.set_autocommit(True))
        finally:
            await resolve(self._pool.putconn(connection))


class AsyncPsycopg(Psycopg):
    async def _begin(self) -> object:
        # Within this block, psycopg refuses commit() and rollback().
        await enter(self._transaction, self._raw.transaction())
        return self._raw


class SyncPsycopg(Psycopg):
    """Sends BEGIN and COMMIT with the fence's statements, which halves their round trips."""

    async def execute(self, sql: str) -> Rows:
        libpq, encoding = self._raw.pgconn, self._raw.info.encoding
        if libpq.transaction_status == TransactionStatus.IDLE:
            sql = f"BEGIN; {sql}"

        result = libpq.exec_(sql.encode(encoding))
        if result.status not in (ExecStatus.COMMAND_OK, ExecStatus.TUPLES_OK):
            raise psycopg.errors.error_from_result(result, encoding)
        return []

    async def commit(self, sql: str) -> None:
        await super().commit(f"{sql}; COMMIT")

    async def _begin(self) -> object:
        self._raw.commit = self._raw.rollback = _refuse
        self._transaction.callback(self._end)
        return self._raw

    def _end(self) -> None:
        del self._raw.commit, self._raw.rollback
        if self._raw.pgconn.transaction_status != TransactionStatus.IDLE:
            self._raw.rollback()


def _refuse() -> None:
    raise Error(
        "a handler must not end its transaction: use `with tx.transaction()` to undo writes"
    )


def driver(is_async: bool, pool: Any, settings: Settings) -> Driver:
    adapter = AsyncPsycopg if is_async else SyncPsycopg
    if pool is None:
        kind: Any = psycopg.AsyncConnection if is_async else psycopg.Connection
        connect = partial(kind.connect, **connection_parameters(settings))
        return Driver("postgres", partial(adapter, connect))

    if not hasattr(pool, "getconn") or inspect.iscoroutinefunction(pool.getconn) != is_async:
        expected = "AsyncConnectionPool" if is_async else "ConnectionPool"
        raise TypeError(f"database= must be a psycopg_pool.{expected}, not {type(pool).__name__}")

    return Driver("postgres-pool", partial(adapter, pool.getconn, pool), pool.max_size)
