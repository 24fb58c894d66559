"""psycopg2, which only SQLAlchemy and Django use."""

import threading
from collections.abc import Callable
from functools import cache, wraps
from typing import Any

import psycopg2
import psycopg2.extras  # Defines its cursors before a handler could.
from psycopg2 import extensions
from psycopg2.sql import Composable

from .._errors import Diagnosis
from .._native import split_script
from . import Rows
from .libpq import LibpqWire, connection_failure

# The methods of a cursor that send statements, with the name of their first parameter if it is SQL.
EXECUTING = {
    "execute": "query",
    "executemany": "query",
    "copy_expert": "sql",
    "callproc": None,
    "copy_from": None,
    "copy_to": None,
}
# Only a named cursor sends a statement to fetch.
SENDING = (*EXECUTING, "fetchone", "fetchmany", "fetchall", "scroll", "__next__")

# The flag of a class that is written in Python, and can be changed.
HEAP_TYPE = 1 << 9

# By connection, which takes no attributes.
_WATCHERS: dict[object, "Psycopg2Wire"] = {}
_CLASSES_LOCK = threading.Lock()


class Psycopg2Wire(LibpqWire):
    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        self._watched: Any = None
        self._replaced_factory = raw.cursor_factory

    @property
    def in_transaction(self) -> bool:
        return bool(self.raw.get_transaction_status() != extensions.TRANSACTION_STATUS_IDLE)

    @property
    def is_bypassed(self) -> bool:
        """The wire cannot see rollback() and commit(), but only they reset psycopg2's status."""
        return super().is_bypassed and self.raw.status == extensions.STATUS_BEGIN

    @property
    def is_waiting(self) -> bool:
        """libpq also knows of the statements of cursors that are not watched."""
        if self.is_closed:
            return False
        return bool(self.raw.get_transaction_status() == extensions.TRANSACTION_STATUS_ACTIVE)

    async def query(self, sql: str) -> Rows:
        rows: Rows = []
        with self._cursor() as cursor:
            # Bypasses the conversion of every type.
            known = (*extensions.string_types, *self.raw.string_types)
            extensions.register_type(extensions.new_type(known, "TEXT", _unchanged), cursor)

            # psycopg2 returns only the rows of the last statement.
            for part, _ in split_script(sql):
                cursor.execute(part)
                if cursor.description:
                    rows += map(list, cursor.fetchall())
        return rows

    async def execute(self, sql: str) -> Rows:
        if sql.strip():
            with self._cursor() as cursor:
                cursor.execute(sql)
        return []

    def watch(self) -> None:
        """A cursor with a `cursor_factory` of its own is checked, but its errors are not noted."""
        # The cursor also shows what is behind the proxy of a tracing library.
        with self.raw.cursor() as cursor:
            self._watched, kind = cursor.connection, cursor.__class__

        _WATCHERS[self._watched] = self
        self._watched.cursor_factory = _watched_class(kind)

        # The connection's `cursor` cannot be replaced, so the check is added to the classes.
        with _CLASSES_LOCK:
            for each in extensions.cursor.__subclasses__():
                if each.__flags__ & HEAP_TYPE and "_tenure_checks" not in vars(each):
                    _add_checks(each)

    def detach(self) -> None:
        if _WATCHERS.pop(self._watched, None):
            self._watched.cursor_factory = self._replaced_factory
        super().detach()

    async def discard(self) -> None:
        self.raw.close()

    @staticmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        if isinstance(error, psycopg2.Error) and error.pgcode:
            return Diagnosis(error.pgcode, error.diag.message_detail, error.diag.source_function)
        return connection_failure(error) if isinstance(error, psycopg2.OperationalError) else None

    def _cursor(self) -> Any:
        return self.raw.cursor(cursor_factory=extensions.cursor)


def _add_checks(kind: Any) -> None:
    """The class behaves as before on every connection that no handler is using."""
    for name in EXECUTING:
        setattr(kind, name, _checked(kind, name))
    kind._tenure_checks = True


def _checked(kind: Any, name: str) -> Callable[..., Any]:
    own = vars(kind).get(name)
    parameter = EXECUTING[name]

    def checked(cursor: Any, /, *arguments: Any, **options: Any) -> Any:
        if (wire := _WATCHERS.get(cursor.connection)) and wire.has_handlers:
            statement = parameter and (arguments[0] if arguments else options.get(parameter))
            wire.check_request(_text_of(statement, cursor))

        method = own.__get__(cursor, kind) if own else getattr(super(kind, cursor), name)
        return method(*arguments, **options)

    return wraps(getattr(kind, name))(checked)


def _text_of(statement: object, cursor: Any) -> str:
    if isinstance(statement, Composable):
        return statement.as_string(cursor)
    if isinstance(statement, bytes):
        return statement.decode(errors="replace")
    return statement if isinstance(statement, str) else ""


@cache
def _watched_class(base: Any) -> type:
    return type(base.__name__, (base,), {name: _watched(getattr(base, name)) for name in SENDING})


def _watched(method: Callable[..., Any]) -> Callable[..., Any]:
    def watched(cursor: Any, /, *arguments: Any, **options: Any) -> Any:
        try:
            return method(cursor, *arguments, **options)
        except psycopg2.Error as error:
            if wire := _WATCHERS.get(cursor.connection):
                wire.note_error(error)
            raise

    return watched


def _unchanged(text: Any, _cursor: object) -> Any:
    return text
