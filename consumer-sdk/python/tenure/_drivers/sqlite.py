"""SQLite through the standard library."""

import sqlite3
from collections.abc import Iterator
from contextlib import suppress

from .._errors import Diagnosis, causes
from .._native import Error
from .base import Connection, Rows

PRAGMAS = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON"


class Sqlite(Connection):
    def __init__(self, path: str) -> None:
        self._path = path
        self._opened: sqlite3.Connection | None = None

    @property
    def _connection(self) -> sqlite3.Connection:
        if self._opened is None:
            # A cached statement would bypass the authorizer.
            connection = sqlite3.connect(self._path, isolation_level=None, cached_statements=0)
            connection.executescript(PRAGMAS)
            self._opened = connection
        return self._opened

    async def run(self, sql: str) -> Rows:
        return await self.execute(sql)

    async def begin(self) -> object:
        self._connection.execute("BEGIN IMMEDIATE")
        self._connection.set_authorizer(self._authorize)
        return self._connection

    async def execute(self, sql: str) -> Rows:
        cursor = self._connection.cursor()
        cursor.row_factory = None
        return [list(map(_text, row)) for each in _statements(sql) for row in cursor.execute(each)]

    async def after_handler(self) -> None:
        if not self._connection.in_transaction:
            raise Error("the handler ignored an error that rolled its transaction back")

    async def commit(self, sql: str) -> None:
        await self.execute(sql)
        self._connection.set_authorizer(None)
        self._connection.execute("COMMIT")

    async def roll_back(self) -> None:
        self._connection.set_authorizer(None)
        self._connection.rollback()

    async def close(self) -> None:
        if self._opened:
            self._opened.close()

    def interrupt(self) -> None:
        if self._opened:
            with suppress(sqlite3.ProgrammingError):
                self._opened.interrupt()

    def diagnose(self, error: BaseException) -> Diagnosis:
        for cause in causes(error):
            code = getattr(cause, "sqlite_errorname", None)
            if code == "SQLITE_AUTH":
                cause.args = (
                    "a handler must not end its transaction: "
                    "remove commit(), rollback(), executescript() or `with tx`",
                )
            if code in ("SQLITE_CANTOPEN", "SQLITE_NOTADB"):
                cause.args = (f"{cause}: {self._path}; check DATABASE_URL",)
            if code:
                return Diagnosis(code)
        return Diagnosis()

    def _authorize(self, action: int, *_: str | None) -> int:
        is_fenced = action != sqlite3.SQLITE_TRANSACTION and self._connection.in_transaction
        return sqlite3.SQLITE_OK if is_fenced else sqlite3.SQLITE_DENY


def _statements(sql: str) -> Iterator[str]:
    statement = ""
    for part in sql.split(";"):
        statement += part + ";"
        if sqlite3.complete_statement(statement):
            yield statement
            statement = ""

    if statement:
        yield statement


def _text(value: object) -> str | None:
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return None if value is None else str(value)
