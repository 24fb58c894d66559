"""Django's ORM on PostgreSQL or SQLite. Each lane's thread has its own connections."""

import asyncio
import re
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from asgiref.sync import sync_to_async
from django.db import DEFAULT_DB_ALIAS, connections, transaction

from .._native import Error
from .._wires import Wire, wire_of
from .base import Callback, Driver
from .layered import Attempt, Layered

WRITE = re.compile(r"\s*(INSERT|UPDATE|DELETE|MERGE|REPLACE|TRUNCATE)\b", re.IGNORECASE)

# Does what a commit would do to deferred constraints, and then restores the mode of each one.
CHECK_CONSTRAINTS = """DO $$ DECLARE immediate text; BEGIN
    SET CONSTRAINTS ALL IMMEDIATE;
    SET CONSTRAINTS ALL DEFERRED;
    SELECT string_agg(connamespace::regnamespace || '.' || quote_ident(conname), ',') INTO immediate
    FROM pg_constraint
    WHERE condeferrable AND NOT condeferred AND has_schema_privilege(connamespace, 'USAGE')
        AND NOT pg_is_other_temp_schema(connamespace);
    IF immediate IS NOT NULL THEN EXECUTE 'SET CONSTRAINTS ' || immediate || ' IMMEDIATE'; END IF;
END $$"""


class Django(Layered):
    def __init__(self, alias: str, wire_type: type[Wire]) -> None:
        super().__init__(wire_type, is_borrowed=True)
        self._alias = alias
        self._database: Any = None

    async def after_handler(self) -> Callback | None:
        database = self._database
        if database.closed_in_transaction:
            raise Error(
                "a handler must not end its transaction: "
                "remove close() or close_old_connections(), because Tenure manages the connection"
            )
        # `atomic` would roll back without an error.
        if database.needs_rollback or len(database.atomic_blocks) != 1:
            raise Error(
                "a handler must not end its transaction or ignore a database error: "
                "put that code in a nested atomic() block"
            )
        await super().after_handler()

        # Django defers every foreign key. At the commit, middleware could not reject the record.
        if database.vendor == "postgresql":
            with database.wrap_database_errors:
                await self.execute(CHECK_CONSTRAINTS)

        callbacks, database.run_on_commit = database.run_on_commit, []
        return partial(self._run_callbacks, callbacks) if callbacks else None

    async def _run_callbacks(self, callbacks: list[object]) -> None:
        self._database.run_on_commit = callbacks
        self._database.run_and_clear_commit_hooks()

    async def _connect(self) -> Any:
        self._database = connections[self._alias]
        self._checkout.callback(_release_connections)
        self._database.ensure_connection()
        if self._database.vendor == "sqlite":
            self._database.transaction_mode = "IMMEDIATE"
        return self._database.connection

    async def _begin(self) -> None:
        self._transaction.enter_context(transaction.atomic(self._alias))

        wrappers = self._transaction.enter_context(ExitStack())
        for other in connections.all():
            if other is not self._database:
                wrappers.enter_context(other.execute_wrapper(self._refuse_writes))

    async def _argument(self, attempt: Attempt) -> object:
        return self._database

    async def _invalidate(self) -> None:
        self._database.close()

    def _refuse_writes(
        self, execute: Callable[..., Any], sql: str, params: Any, many: bool, context: Any
    ) -> Any:
        if WRITE.match(str(sql)):
            raise Error(
                f"the handler writes to the database {context['connection'].alias!r}, but only "
                f"{self._alias!r} is fenced: use a `before` step or on_commit()"
            )
        return execute(sql, params, many, context)


def _release_connections() -> None:
    """Does what the end of a request does, but keeps connections whatever `CONN_MAX_AGE` is."""
    for each in connections.all(initialized_only=True):
        if each.connection is None:
            continue
        if getattr(each, "pool", None) or (each.errors_occurred and not each.is_usable()):
            each.close()
        each.errors_occurred = False


async def _where_the_orm_runs(function: Callable[[], None]) -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return function()
    await sync_to_async(function)()


def driver(alias: object) -> Driver:
    alias = DEFAULT_DB_ALIAS if alias is None else alias
    if not isinstance(alias, str) or alias not in connections:
        raise TypeError(
            "a Django handler takes its database from DATABASES: "
            f"pass one of {', '.join(map(repr, connections))}"
        )

    database: Any = connections[alias]
    if not database.settings_dict["AUTOCOMMIT"]:
        raise TypeError(f"DATABASES[{alias!r}] sets AUTOCOMMIT to False, so nothing would commit")
    if database.vendor not in ("postgresql", "sqlite"):
        raise TypeError(f"DATABASES[{alias!r}] is {database.vendor}: use PostgreSQL or SQLite")

    library: Any = "sqlite" if database.vendor == "sqlite" else database.Database.__name__
    pool = getattr(database, "pool", None)
    return Driver(
        "sqlite" if library == "sqlite" else "postgres-pool" if pool else "postgres",
        partial(Django, alias, wire_of(library)),
        pool.max_size if pool else None,
        after_user_code=partial(_where_the_orm_runs, _release_connections),
        after_lane=partial(_where_the_orm_runs, connections.close_all),
    )
