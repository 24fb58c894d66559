"""psycopg 3, synchronous or not."""

import asyncio
import re
from collections.abc import AsyncIterator, Generator
from contextlib import asynccontextmanager, suppress
from types import GeneratorType
from typing import Any

import psycopg
from psycopg import generators
from psycopg.pq import ExecStatus, TransactionStatus
from psycopg.sql import SQL, Composed

from .._errors import Diagnosis
from .._native import Error
from . import Rows, resolve
from .libpq import LibpqWire, connection_failure

# How long to wait for a statement that a handler has left running in another task or thread.
LOCK_SECONDS = 1.0

IDLE = TransactionStatus.IDLE
SUCCESSES = ExecStatus.COMMAND_OK, ExecStatus.TUPLES_OK, ExecStatus.EMPTY_QUERY

# The operations that leave a block or close a cursor. They write nothing and begin no transaction.
CLEANUPS = "_exit_gen", "_close_gen"

# libpq's refusal has no SQLSTATE, like a lost connection. The words in between may be translated.
TOO_MANY_PARAMETERS = re.compile(r"sending .* 65535\b")


class PsycopgWire(LibpqWire):
    commits_in_script = True

    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        # Queued writes replace the attribute for one transaction.
        self._lock = raw.lock
        self._is_async = isinstance(raw.lock, asyncio.Lock)
        self._replaced_threshold: int | None = None
        # `watch` replaces the method.
        self._wait = raw.wait
        self._pool = getattr(raw, "_pool", None)

    @property
    def in_transaction(self) -> bool:
        return bool(self.raw.pgconn.transaction_status != IDLE)

    async def query(self, sql: str) -> Rows:
        cursor = await resolve(self.raw.execute(sql, prepare=False))
        encoding = self.raw.info.encoding

        rows = _rows(cursor.pgresult, encoding)
        while cursor.nextset():
            rows += _rows(cursor.pgresult, encoding)
        return rows

    async def execute(self, sql: str) -> Rows:
        """Sends `BEGIN` with the statements, where psycopg would spend a round trip on it."""
        raw = self.raw
        if not self.in_transaction:
            level = raw.isolation_level
            mode = f" ISOLATION LEVEL {level.name.replace('_', ' ')}" if level else ""
            sql = f"BEGIN{mode}; {sql}"

        # Every client encoding includes ASCII.
        script = sql.encode() if sql.isascii() else sql.encode(raw.info.encoding)
        if self._is_async:
            async with self._lock:
                results = await self._wait(_execution(raw.pgconn, script))
        else:
            results = [self._execute_blocking(script)]

        for result in results:
            if result.status not in SUCCESSES:
                raise psycopg.errors.error_from_result(result, raw.info.encoding)
        return []

    def _execute_blocking(self, script: bytes) -> Any:
        if not self._lock.acquire(timeout=LOCK_SECONDS):
            raise Error("the handler has left a statement, a stream or a thread running")
        try:
            return self.raw.pgconn.exec_(script)
        finally:
            self._lock.release()

    def watch(self) -> None:
        """Cursors, pipelines and `COPY` all do their I/O through the connection's `wait`."""
        self.raw.wait = self._watched_async if self._is_async else self._watched

    def admit_handlers(self) -> None:
        """Hides the pool, so that its `putconn` refuses the connection, and `close` closes it."""
        super().admit_handlers()
        if self._pool:
            self.raw._pool = None

    def dismiss_handlers(self) -> None:
        if self._pool and self.has_handlers:
            self.raw._pool = self._pool
        super().dismiss_handlers()

    def _watched(self, operation: Any, *arguments: Any, **options: Any) -> Any:
        self._start(operation)
        try:
            return self._wait(operation, *arguments, **options)
        except psycopg.Error as error:
            self.note_error(error)
            raise
        finally:
            self.pending_count -= 1

    async def _watched_async(self, operation: Any, *arguments: Any, **options: Any) -> Any:
        self._start(operation)
        try:
            return await self._wait(operation, *arguments, **options)
        except psycopg.Error as error:
            self.note_error(error)
            raise
        finally:
            self.pending_count -= 1

    def _start(self, operation: Any) -> None:
        if self.has_handlers:
            self._check(operation)
        self.pending_count += 1

    def _check(self, operation: Any) -> None:
        """`operation` is a generator that has not started."""
        name = operation.__name__
        if name == "_rollback_gen":
            # A second rollback() sends nothing, and must not hide the handler's own exception.
            self.is_ending |= self.in_transaction
        elif name == "_commit_gen":
            self.check_request("COMMIT")
        elif name not in CLEANUPS:
            self.check_request(text_of(_statement_of(operation)))

    def interrupt(self) -> None:
        super().interrupt()

        # The lane's task is cancelled next, and psycopg would send a cancel request. On a failed
        # server, that delays the next connection by 5 s, or holds the GIL before libpq 17. The
        # service ends the server's session itself.
        if self.is_interrupted and self._is_async:
            self.raw.cancel_safe = _skip_cancel

    async def discard(self) -> None:
        if self._lock.locked():
            self.interrupt()

        # Freeing the connection under a running statement would crash the interpreter.
        async with self._exclusive():
            # With a pool's `close_returns`, close() would keep the connection.
            self.raw.pgconn.finish()

    @asynccontextmanager
    async def _exclusive(self) -> AsyncIterator[None]:
        """Holds the connection's lock, unless it is not released in time."""
        lock, is_held = self._lock, False
        if self._is_async:
            with suppress(TimeoutError):
                async with asyncio.timeout(LOCK_SECONDS):
                    is_held = await lock.acquire()
        else:
            is_held = lock.acquire(timeout=LOCK_SECONDS)

        try:
            yield
        finally:
            if is_held:
                lock.release()

    async def adapt_to_pooler(self) -> None:
        threshold = self.raw.prepare_threshold
        if threshold is not None and await self._is_pooled():
            self._replaced_threshold, self.raw.prepare_threshold = threshold, None

    async def _backend_id(self) -> int:
        was_idle = not self.in_transaction
        backend_id = await super()._backend_id()

        if was_idle:
            await resolve(self.raw.rollback())
        return backend_id

    def detach(self) -> None:
        with suppress(AttributeError):
            del self.raw.wait
        if self._replaced_threshold is not None:
            self.raw.prepare_threshold = self._replaced_threshold
        super().detach()

    @staticmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        if isinstance(error, psycopg.Error) and error.sqlstate:
            return Diagnosis(error.sqlstate, error.diag.message_detail, error.diag.source_function)
        if not isinstance(error, psycopg.OperationalError) or TOO_MANY_PARAMETERS.match(str(error)):
            return None
        return connection_failure(error)


def text_of(statement: object) -> str:
    """Returns the SQL of a statement, without the identifiers and values that it contains."""
    if isinstance(statement, str):
        return statement
    if isinstance(statement, bytes):
        return statement.decode(errors="replace")
    if isinstance(statement, SQL):
        return statement.as_string()
    if isinstance(statement, Composed):
        return "".join(map(text_of, statement))

    # A template string has its text in `strings`; an identifier or a value has none.
    return "?".join(getattr(statement, "strings", ("", "")))


def _statement_of(operation: object) -> object:
    """Reads the generator's arguments, because the classes of cursors share no other hook."""
    frame = operation.gi_frame if isinstance(operation, GeneratorType) else None
    arguments = frame.f_locals if frame else {}
    return arguments.get("query", arguments.get("statement", ""))


def _execution(pgconn: Any, script: bytes) -> Generator[Any, Any, Any]:
    pgconn.send_query(script)
    return (yield from generators.execute(pgconn))


def _rows(result: Any, encoding: str) -> Rows:
    """Bypasses the user's row factory and loaders."""
    rows = []
    for row in range(result.ntuples):
        values = (result.get_value(row, column) for column in range(result.nfields))
        rows.append([None if value is None else value.decode(encoding) for value in values])
    return rows


async def _skip_cancel(*, timeout: float = 0) -> None:
    """Replaces `AsyncConnection.cancel_safe`."""
