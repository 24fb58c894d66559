"""psycopg 3, synchronous or not."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus

from .._errors import Diagnosis
from . import Rows, resolve
from .libpq import LibpqWire, connection_failure

# How long to wait for a statement that a handler has left running in another task or thread.
LOCK_SECONDS = 1.0


class PsycopgWire(LibpqWire):
    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        # Queued writes replace the attribute for one transaction.
        self._lock = raw.lock
        self._replaced_threshold: int | None = None

    @property
    def in_transaction(self) -> bool:
        return bool(self.raw.pgconn.transaction_status != TransactionStatus.IDLE)

    async def query(self, sql: str) -> Rows:
        cursor = await resolve(self.raw.execute(sql, prepare=False))
        encoding = self.raw.info.encoding

        rows = _rows(cursor.pgresult, encoding)
        while cursor.nextset():
            rows += _rows(cursor.pgresult, encoding)
        return rows

    async def discard(self) -> None:
        if self._lock.locked():
            self.interrupt()

        # Freeing the connection under a running statement would crash the interpreter.
        async with self.exclusive():
            # With a pool's `close_returns`, close() would keep the connection.
            self.raw.pgconn.finish()

    @asynccontextmanager
    async def exclusive(self) -> AsyncIterator[bool]:
        """Holds the connection's lock. Yields False if it is not released in time."""
        lock, is_held = self._lock, False
        if isinstance(lock, asyncio.Lock):
            with suppress(TimeoutError):
                async with asyncio.timeout(LOCK_SECONDS):
                    is_held = await lock.acquire()
        else:
            is_held = lock.acquire(timeout=LOCK_SECONDS)

        try:
            yield is_held
        finally:
            if is_held:
                lock.release()

    async def adapt_to_pooler(self) -> None:
        threshold = self.raw.prepare_threshold
        if threshold is not None and await self._is_pooled(self.raw.info.backend_pid):
            self._replaced_threshold, self.raw.prepare_threshold = threshold, None

    async def _backend_id(self) -> int:
        was_idle = not self.in_transaction
        backend_id = await super()._backend_id()

        if was_idle:
            await resolve(self.raw.rollback())
        return backend_id

    def detach(self) -> None:
        if self._replaced_threshold is not None:
            self.raw.prepare_threshold = self._replaced_threshold
        super().detach()

    @staticmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        if isinstance(error, psycopg.Error) and error.sqlstate:
            return Diagnosis(error.sqlstate, error.diag.message_detail, error.diag.source_function)
        return connection_failure(error) if isinstance(error, psycopg.OperationalError) else None


def _rows(result: Any, encoding: str) -> Rows:
    """Bypasses the user's row factory and loaders."""
    rows = []
    for row in range(result.ntuples):
        values = (result.get_value(row, column) for column in range(result.nfields))
        rows.append([None if value is None else value.decode(encoding) for value in values])
    return rows
