"""Django's ORM on PostgreSQL or SQLite. Each lane's thread has its own connections."""

import logging
import re
from collections.abc import Callable
from functools import partial, wraps
from typing import Any, NoReturn

from django.db import DEFAULT_DB_ALIAS, connections, router, transaction

from .. import _effects, _fork
from .._context import run_blocking
from .._log import log
from .._native import Error, check_locks
from .._unfenced import UnfencedWrites
from .._wires import Rows, Wire, wire_of
from .base import Callback, Driver, drain
from .checkout import watch_psycopg_pool
from .django_renewal import release, release_all, where_the_orm_runs, with_usable_connections
from .django_tenancy import Tenancy
from .layered import Attempt, Layered

WRITE = re.compile(r"\s*(INSERT|UPDATE|DELETE|MERGE|REPLACE|TRUNCATE)\b", re.IGNORECASE)

# Does what a commit would do to deferred constraints.
CHECK_CONSTRAINTS = "SET CONSTRAINTS ALL IMMEDIATE"

# Also restores the mode of each one, for the next call.
CHECK_AND_RESTORE = """DO $$ DECLARE immediate text; BEGIN
    SET CONSTRAINTS ALL IMMEDIATE;
    SET CONSTRAINTS ALL DEFERRED;
    SELECT string_agg(connamespace::regnamespace || '.' || quote_ident(conname), ',') INTO immediate
    FROM pg_constraint
    WHERE condeferrable AND NOT condeferred AND has_schema_privilege(connamespace, 'USAGE')
        AND NOT pg_is_other_temp_schema(connamespace);
    IF immediate IS NOT NULL THEN EXECUTE 'SET CONSTRAINTS ' || immediate || ' IMMEDIATE'; END IF;
END $$"""


class Django(Layered):
    def __init__(self, alias: str, wire_type: type[Wire], reported: set[str]) -> None:
        super().__init__(wire_type, is_borrowed=True)
        self._alias = alias
        # The other aliases whose reads any lane has reported.
        self._reported = reported
        self._database: Any = None
        self._others: list[Any] = []
        self._tenancy: Tenancy | None = None
        self._is_shared = False
        # Receives the hooks of the last call, which are still in Django's list.
        self._hooks: list[object] | None = None
        self._has_committed = False

    async def execute(self, sql: str) -> Rows:
        try:
            return await super().execute(sql)
        finally:
            # The statements may have restored the `search_path`.
            if self._tenancy:
                self._tenancy.forget_path()

    def start_call(self, is_shared: bool) -> None:
        super().start_call(is_shared)
        self._is_shared = is_shared
        self._set_hooks_aside()
        for each in self._database, *self._others:
            each.queries_log.clear()

        if self._tenancy:
            self._tenancy.start_call()

    async def after_handler(self) -> Callback | None:
        database = self._database
        self._check_block()
        await super().after_handler()
        if self._tenancy:
            self._tenancy.after_handler()

        # Django defers every foreign key. At the commit, middleware could not reject the record.
        if self._wire.store == "postgres":
            with database.wrap_database_errors:
                await self._wire.execute(
                    CHECK_AND_RESTORE if self._is_shared else CHECK_CONSTRAINTS
                )
        return None

    def end_call(self, callbacks: list[Callback]) -> list[Callback]:
        self._check_block()
        self._wire.check_open()
        if self._database.run_on_commit:
            self._hooks = []
            callbacks = [partial(self._run_hooks_of_call, self._hooks), *callbacks]
        return list(map(self._tenancy.bind, callbacks)) if self._tenancy else callbacks

    async def commit_and_call_back(self, sql: str, call_back: Callback) -> Exception | None:
        """The callbacks run inside the exit of `atomic`, which libraries such as cacheops wrap."""
        database = self._database
        self._has_committed = False
        self._commits_in_script = _has_own_commit(database)
        # After a hook has failed, Django leaves this set, and would take a rollback for a commit.
        database.run_commit_hooks_on_set_autocommit_on = False
        database.run_and_clear_commit_hooks = partial(self._after_commit, call_back)

        try:
            await self.commit(sql)
        except Exception as error:
            if not self._has_committed:
                raise
            return error
        finally:
            vars(database).pop("run_and_clear_commit_hooks", None)

        if not self._has_committed:
            raise Error("atomic() has rolled back instead of committing: check what wraps it")
        return None

    def after_fork(self) -> None:
        """The child's ORM opens a connection of its own, as after `close_all()` in a plain loop."""
        super().after_fork()
        if (database := self._database) is None:
            return

        pool = getattr(database, "_connection_pools", {}).pop(self._alias, None)
        _fork.keep(database.connection, pool)
        for name in *GUARDS, "run_and_clear_commit_hooks":
            vars(database).pop(name, None)
        vars(database).update(
            connection=None,
            in_atomic_block=False,
            atomic_blocks=[],
            savepoint_ids=[],
            needs_rollback=False,
            run_on_commit=[],
        )

        if self._attempt:
            # The user's context managers pop the last wrapper.
            database.execute_wrappers.insert(0, partial(_note_write, UnfencedWrites()))
        if self._tenancy:
            self._tenancy.forget_path()

    def _after_commit(self, call_back: Callback) -> None:
        """Django calls this in place of its own method, and only if the commit has succeeded."""
        database = self._database
        del database.run_and_clear_commit_hooks
        self._has_committed = True
        self._attempt = None

        # Closing a connection empties Django's list.
        self._set_hooks_aside()
        hooks_of_no_call = self._take_hooks()
        # A callback that hangs must not keep a connection of the pool.
        run_blocking(self._release_after_commit())

        run_blocking(call_back())
        run_blocking(self._run_hooks(hooks_of_no_call))

    def _set_hooks_aside(self) -> None:
        """In a shared transaction, a hook that fails must not discard those of other calls."""
        if self._hooks is not None:
            self._hooks += self._take_hooks()
            self._hooks = None

    def _take_hooks(self) -> list[object]:
        hooks: list[object] = self._database.run_on_commit
        self._database.run_on_commit = []
        return hooks

    def _check_block(self) -> None:
        # `atomic` would roll back without an error.
        if self._database.needs_rollback or len(self._database.atomic_blocks) != 1:
            raise Error(
                "a handler must not end its transaction or ignore a database error: "
                "put that code in a nested atomic() block"
            )

    async def _run_hooks_of_call(self, hooks: list[Any]) -> None:
        """Also raises the first error of a robust hook, which Django only logs."""
        errors: list[Exception] = []
        await self._run_hooks(
            [
                (savepoints, _noting_errors(hook, errors) if is_robust else hook, is_robust)
                for savepoints, hook, is_robust in hooks
            ]
        )
        if errors:
            raise errors[0]

    async def _run_hooks(self, hooks: list[object]) -> None:
        self._database.run_on_commit = hooks
        self._database.run_and_clear_commit_hooks()

    async def _connect(self) -> Any:
        if self._database is None:
            self._others = [each for each in connections.all() if each.alias != self._alias]
            self._database = connections[self._alias]
            self._database.execute_wrappers.insert(0, _check_locks)

        database = self._database
        self._checkout.callback(release, [database, *self._others])
        watch_psycopg_pool(getattr(database, "pool", None))
        database.ensure_connection()
        if database.vendor == "sqlite":
            database.transaction_mode = "IMMEDIATE"

        if self._tenancy is None and Tenancy.applies_to(database):
            self._tenancy = Tenancy(database)
        return database.connection

    async def _begin(self) -> None:
        # Django keeps the hooks of a commit that ends with an InterfaceError.
        self._database.run_on_commit = []
        self._hooks = None
        self._transaction.enter_context(transaction.atomic(self._alias))
        self._transaction.callback(self._remove_guards)

        # Code from a plain loop closes or renews its connection out of habit.
        vars(self._database).update(GUARDS)
        for other in self._others:
            other.execute_wrappers.append(self._guard_other)
            other.close_if_unusable_or_obsolete = partial(_close_if_unusable, other)

    def _remove_guards(self) -> None:
        for name in GUARDS:
            vars(self._database).pop(name, None)
        for other in self._others:
            other.execute_wrappers.remove(self._guard_other)
            del other.close_if_unusable_or_obsolete

    async def _argument(self, attempt: Attempt) -> object:
        return self._database

    async def _unwind(self) -> None:
        if self._tenancy:
            self._tenancy.forget_path()
        await super()._unwind()

    async def _invalidate(self) -> None:
        # Bypasses the guard.
        type(self._database).close(self._database)

    def _guard_other(
        self, execute: Callable[..., Any], sql: str, params: Any, many: bool, context: Any
    ) -> Any:
        alias = context["connection"].alias
        if WRITE.match(str(sql)):
            raise Error(
                f"the handler writes to the database {alias!r}, but only "
                f"{self._alias!r} is fenced: use a `before` step or on_commit()"
            )

        if self._is_shared and alias not in self._reported:
            self._reported.add(alias)
            log(logging.WARNING, _describe_read(alias, self._alias), {})
        return execute(sql, params, many, context)


def _has_own_commit(database: Any) -> bool:
    """Whether only Django's code runs between the end of `atomic` and the commit."""
    steps = transaction.Atomic.__exit__, database.commit, database._commit
    modules = (getattr(each, "__globals__", {}).get("__name__", "") for each in steps)
    return all(name.startswith("django.") for name in modules)


def _noting_errors(hook: Callable[[], object], errors: list[Exception]) -> Callable[[], object]:
    @wraps(hook)
    def run() -> object:
        try:
            return hook()
        except Exception as error:
            errors.append(error)
            raise

    return run


def _note_write(
    writes: UnfencedWrites, execute: Callable[..., Any], sql: object, *arguments: object
) -> Any:
    writes.note(str(sql))
    return execute(sql, *arguments)


def _check_locks(execute: Callable[..., Any], sql: object, *arguments: object) -> Any:
    if (effects := _effects.current.get()) and effects.is_running:
        check_locks(sql)
    return execute(sql, *arguments)


def _keep_open() -> None:
    pass


def _close_if_unusable(database: Any) -> None:
    database.close_at = None
    type(database).close_if_unusable_or_obsolete(database)


def _refuse_to_connect() -> NoReturn:
    raise Error(
        "a handler must not end its transaction: remove the code that reconnects, "
        "because Tenure manages the connection"
    )


# Replace the methods of the fenced connection during a transaction.
GUARDS = {
    "close": _keep_open,
    "close_if_unusable_or_obsolete": _keep_open,
    "connect": _refuse_to_connect,
}


def _describe_read(alias: str, fenced: str) -> str:
    routers = [type(each).__name__ for each in router.routers if hasattr(each, "db_for_read")]
    route = f" (routers: {', '.join(routers)})" if routers else ""
    return (
        f"a handler reads from the database {alias!r}{route}, which cannot see what earlier "
        f"messages of its shared transaction wrote to {fenced!r}: read from {fenced!r}, "
        "or give each message its own transaction"
    )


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
        partial(Django, alias, wire_of(library), set()),
        pool.max_size if pool else None,
        renew_pool=lambda: drain(getattr(database, "pool", None)),
        after_user_code=partial(where_the_orm_runs, release_all),
        after_lane=partial(where_the_orm_runs, connections.close_all),
        around=lambda call, _: with_usable_connections(call),
    )
