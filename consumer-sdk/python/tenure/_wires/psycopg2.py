"""psycopg2, which only SQLAlchemy and Django use."""

from typing import Any

import psycopg2
from psycopg2 import extensions

from .._errors import Diagnosis
from . import Rows
from .libpq import LibpqWire, connection_failure
from .script import split


class Psycopg2Wire(LibpqWire):
    @property
    def in_transaction(self) -> bool:
        return bool(self.raw.get_transaction_status() != extensions.TRANSACTION_STATUS_IDLE)

    async def query(self, sql: str) -> Rows:
        rows: Rows = []
        with self._cursor() as cursor:
            # Bypasses the conversion of every type.
            known = (*extensions.string_types, *self.raw.string_types)
            extensions.register_type(extensions.new_type(known, "TEXT", _unchanged), cursor)

            # psycopg2 returns only the rows of the last statement.
            for part in split(sql):
                cursor.execute(part.sql)
                if cursor.description:
                    rows += map(list, cursor.fetchall())
        return rows

    async def execute(self, sql: str) -> Rows:
        if sql.strip():
            with self._cursor() as cursor:
                cursor.execute(sql)
        return []

    async def discard(self) -> None:
        self.raw.close()

    @staticmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        if isinstance(error, psycopg2.Error) and error.pgcode:
            return Diagnosis(error.pgcode, error.diag.message_detail, error.diag.source_function)
        return connection_failure(error) if isinstance(error, psycopg2.OperationalError) else None

    def _cursor(self) -> Any:
        return self.raw.cursor(cursor_factory=extensions.cursor)


def _unchanged(text: Any, _cursor: object) -> Any:
    return text
