"""What psycopg and SQLAlchemy have in common. The same code drives their sync and async classes."""

import inspect
import os
import re
import socket
import threading
from abc import abstractmethod
from contextlib import AsyncExitStack, suppress
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from .._errors import Diagnosis, causes
from .._native import Error, Settings
from .base import Connection, Rows

CONNECTION_FAILURE = "08006"

# libpq reports no SQLSTATE for a refused login.
LOGIN_ERRORS = {
    "authentication failed|no password supplied": "28P01",
    'pg_hba.conf|role ".*" does not exist|certificate': "28000",
    'database ".*" does not exist': "3D000",
}


class Postgres(Connection):
    def __init__(self, is_borrowed: bool) -> None:
        # Whether the connection returns to the user's pool after each transaction.
        self._is_borrowed = is_borrowed
        self._is_configured = is_borrowed
        self._raw: Any = None
        self._checkout = AsyncExitStack()
        self._transaction = AsyncExitStack()

        # A duplicate, because libpq may close its descriptor at any time.
        self._socket: socket.socket | None = None
        self._socket_lock = threading.Lock()
        self._is_shut_down = False

    @abstractmethod
    async def _connect(self) -> Any:
        """Returns a psycopg connection, and adds its release to `_checkout`."""

    @abstractmethod
    async def _begin(self) -> object:
        """Returns the handler's argument, and adds its contexts to `_transaction`."""

    @abstractmethod
    async def _discard(self) -> None:
        """Closes the connection, so that no pool reuses it."""

    async def run(self, sql: str) -> Rows:
        # Epochs must be registered even if stalled handlers hold the rest of the pool.
        self._is_borrowed = False

        await self.begin()
        rows = await self._query(sql)
        await self.commit("")
        return rows

    async def begin(self) -> object:
        if self._raw is None:
            self._raw = await self._connect()
            self._socket = socket.socket(fileno=os.dup(self._raw.fileno()))
            # socket.setdefaulttimeout() must not change the mode that libpq has set.
            self._socket.setblocking(False)

        if not self._is_configured:
            await self._detect_pooler()
        return await self._begin()

    async def execute(self, sql: str) -> Rows:
        return await self._query(sql)

    async def _query(self, sql: str) -> Rows:
        cursor = await resolve(self._raw.execute(sql, prepare=False))
        encoding = self._raw.info.encoding

        rows = _rows(cursor.pgresult, encoding)
        while cursor.nextset():
            rows += _rows(cursor.pgresult, encoding)
        return rows

    async def after_handler(self) -> None:
        # For the next message, `with tx.transaction()` would commit without the fence.
        if self._raw.pgconn.transaction_status == psycopg.pq.TransactionStatus.IDLE:
            raise Error("a handler must not end its transaction: remove its COMMIT or ROLLBACK")

    async def commit(self, sql: str) -> None:
        await self.execute(sql)
        await self._transaction.aclose()
        if self._is_borrowed:
            await self._release()

    async def roll_back(self) -> None:
        if self._raw is not None and self._raw.closed:
            raise psycopg.OperationalError("the connection is closed")

        await self._transaction.__aexit__(Error, Error("rollback"), None)
        if self._is_borrowed:
            await self._release()

    async def close(self) -> None:
        try:
            if self._raw is not None:
                await self._discard()
            await self._transaction.__aexit__(Error, Error("rollback"), None)
        finally:
            await self._release()

    def interrupt(self) -> None:
        with self._socket_lock, suppress(OSError):
            if self._socket:
                self._is_shut_down = True
                self._socket.shutdown(socket.SHUT_RDWR)

    def diagnose(self, error: BaseException) -> Diagnosis:
        # An outage takes precedence, so that it never makes a dead letter.
        outages_first = sorted(
            causes(error), key=lambda cause: not isinstance(cause, psycopg.OperationalError)
        )
        for cause in outages_first:
            if diagnosis := _diagnosis(cause):
                return diagnosis

        return Diagnosis(CONNECTION_FAILURE if self._raw is not None and self._raw.closed else None)

    async def _detect_pooler(self) -> None:
        """A pooler invents the process ID, and may not support prepared statements."""
        if await self._query("SELECT pg_backend_pid()") != [[str(self._raw.info.backend_pid)]]:
            self._raw.prepare_threshold = None

        await resolve(self._raw.rollback())
        self._is_configured = True

    async def _release(self) -> None:
        with self._socket_lock:
            if self._socket:
                self._socket.close()
            self._socket = None

        if self._is_shut_down and self._raw is not None:
            await self._discard()
        self._raw = None
        await self._checkout.aclose()


async def resolve(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


async def enter(stack: AsyncExitStack, context: Any) -> Any:
    if hasattr(context, "__aenter__"):
        return await stack.enter_async_context(context)
    return stack.enter_context(context)


def connection_parameters(settings: Settings) -> dict[str, Any]:
    url = re.sub(r"^postgresql\+\w+:", "postgresql:", settings.database_url or "")
    # libpq's error would quote the password.
    with suppress(psycopg.ProgrammingError):
        if url:
            return {"connect_timeout": 5, **conninfo_to_dict(url)}

    raise Error("set DATABASE_URL to postgres://USER@HOST/DATABASE, with libpq's parameters only")


def _diagnosis(error: BaseException) -> Diagnosis | None:
    if isinstance(error, psycopg.Error) and error.sqlstate:
        return Diagnosis(error.sqlstate, error.diag.message_detail, error.diag.source_function)
    if isinstance(error, psycopg.OperationalError):
        codes = (code for text, code in LOGIN_ERRORS.items() if re.search(text, str(error)))
        return Diagnosis(next(codes, CONNECTION_FAILURE))
    return None


def _rows(result: Any, encoding: str) -> Rows:
    """Bypasses the user's row factory and loaders."""
    rows = []
    for row in range(result.ntuples):
        values = (result.get_value(row, column) for column in range(result.nfields))
        rows.append([None if value is None else value.decode(encoding) for value in values])
    return rows
