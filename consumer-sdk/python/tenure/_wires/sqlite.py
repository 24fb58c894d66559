"""The standard library's sqlite3, or aiosqlite."""

import sqlite3
from collections.abc import Iterator
from contextlib import suppress

from .._errors import Diagnosis
from . import Rows, Wire, resolve

PRAGMAS = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON"


class SqliteWire(Wire):
    store = "sqlite"

    @property
    def in_transaction(self) -> bool:
        return bool(self.raw.in_transaction)

    @property
    def is_closed(self) -> bool:
        return False

    async def query(self, sql: str) -> Rows:
        cursor = await resolve(self.raw.cursor())
        cursor.row_factory = None

        rows: Rows = []
        for statement in _statements(sql):
            await resolve(cursor.execute(statement))
            rows += [list(map(_text, row)) for row in await resolve(cursor.fetchall())]
        return rows

    async def protect(self) -> None:
        if not self.in_transaction:
            await self.query("BEGIN IMMEDIATE")
        await resolve(self.raw.set_authorizer(_deny_commit))

    async def unprotect(self) -> None:
        await resolve(self.raw.set_authorizer(None))

    def interrupt(self) -> None:
        if isinstance(self.raw, sqlite3.Connection):
            with suppress(sqlite3.ProgrammingError):
                self.raw.interrupt()

    async def discard(self) -> None:
        # Closing the connection would delete a database in memory.
        with suppress(sqlite3.ProgrammingError, ValueError):
            await self.unprotect()
            await resolve(self.raw.rollback())

    @staticmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        code = getattr(error, "sqlite_errorname", None)
        return Diagnosis(code, str(error)) if code else None


def _deny_commit(action: int, operation: str | None, *_: str | None) -> int:
    is_commit = (action, operation) == (sqlite3.SQLITE_TRANSACTION, "COMMIT")
    return sqlite3.SQLITE_DENY if is_commit else sqlite3.SQLITE_OK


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
