"""PostgreSQL through psycopg 3."""

import inspect
from collections.abc import Callable
from functools import cache, partial
from typing import Any, NoReturn

import psycopg
from psycopg.conninfo import conninfo_to_dict

from .._native import Error, Settings, check_locks
from .._queue import Queue
from .._wires import resolve
from .._wires.libpq import disconnect
from .._wires.psycopg import PsycopgWire
from .base import Driver, drain
from .checkout import watch_psycopg_pool
from .hosts import Hosts
from .layered import Attempt, Guarded, Layered
from .psycopg_queue import PsycopgQueue
from .url import connection_parameters


class Psycopg(Layered):
    _commits_in_script = True

    def __init__(self, is_async: bool, acquire: Callable[[], Any], pool: Any = None) -> None:
        super().__init__(PsycopgWire, is_borrowed=pool is not None)
        self._is_async = is_async
        self._acquire = acquire
        self._pool = pool

    @property
    def can_chain(self) -> bool:
        raw = self._wire.raw

        # The pool's `configure` has set a level, which each `BEGIN` must name.
        if raw.isolation_level:
            return False
        return not raw._num_transactions and not getattr(self._pool, "_reset", None)

    async def commit(self, sql: str) -> None:
        if self._wire.raw._num_transactions:
            raise Error("the handler has left a task or a thread inside `tx.transaction()`")
        await super().commit(sql)

    def after_fork(self) -> None:
        super().after_fork()
        # The parent can take any idle connection for its next transaction.
        for connection in getattr(self._pool, "_pool", ()):
            disconnect(connection)

    async def _connect(self) -> Any:
        connection = await resolve(self._acquire())
        if self._pool is not None:
            self._checkout.push_async_callback(self._put_back, connection, connection.autocommit)

        # `run` relies on psycopg to begin its transaction.
        if connection.autocommit:
            await resolve(connection.set_autocommit(False))
        return connection

    async def _begin(self) -> None:
        """The first statement opens the transaction."""
        self._transaction.push_async_exit(self._end)

    async def _end(self, error_type: object, *_: object) -> None:
        raw = self._wire.raw
        if self._wire.in_transaction and not raw.closed:
            await resolve(raw.rollback() if error_type else raw.commit())

    def _new_queue(self) -> Queue:
        return PsycopgQueue(self._wire.raw, self._is_async)

    async def _argument(self, attempt: Attempt) -> object:
        raw = self._wire.raw
        kind: Any = type(raw)
        if not issubclass(type(raw), psycopg.BaseConnection):
            # The proxy of a tracing library.
            return Guarded(raw, attempt)

        view: Any = object.__new__(_view_class(kind))
        view.__dict__, view._tenure_attempt = raw.__dict__, attempt
        return view

    async def _put_back(self, connection: Any, autocommit: bool) -> None:
        try:
            if autocommit and not connection.closed:
                await resolve(connection.set_autocommit(True))
        finally:
            await resolve(self._pool.putconn(connection))


@cache
def _view_class(base: Any) -> Any:
    """A connection that shares the state of another one, for one attempt.

    Its cursors and transactions refer to it, and all their I/O passes through `wait`.
    """

    def wait(self: Any) -> Any:
        self._tenure_attempt.check_running()
        return self._tenure_attempt.wire.raw.wait

    def get_factory(self: Any) -> Any:
        factory: Any = vars(self)["cursor_factory"]
        is_class = inspect.isclass(factory)
        return _noting_class(factory) if is_class else factory

    def set_factory(self: Any, factory: object) -> None:
        vars(self)["cursor_factory"] = factory

    # Only a property takes precedence over the wire's `wait` in the shared state.
    members = {"wait": property(wait), "commit": _refuse, "close": _refuse}
    members["rollback"] = _refuse_rollback
    members["cursor_factory"] = property(get_factory, set_factory)
    return type(
        base.__name__,
        (base,),
        {"__slots__": ["_tenure_attempt"], "__del__": lambda _: None, **members},
    )


@cache
def _noting_class(base: Any) -> Any:
    """A cursor that shows its statements to Rust."""
    # A handler has restored the factory that it had read.
    if hasattr(base, "_tenure_notes"):
        return base

    def execute(self: Any, query: object, *arguments: Any, **options: Any) -> Any:
        check_locks(query)
        return base.execute(self, query, *arguments, **options)

    return type(
        base.__name__, (base,), {"__slots__": [], "_tenure_notes": True, "execute": execute}
    )


def _refuse(_connection: object) -> NoReturn:
    raise Error(
        "a handler must not end its transaction: use `with tx.transaction()` to undo writes"
    )


def _refuse_rollback(view: Any) -> NoReturn:
    """A handler that ignores this error must not commit what it meant to undo."""
    attempt = view._tenure_attempt
    attempt.check_running()

    attempt.wire.is_ending = True
    _refuse(view)


def hosts_of(settings: Settings, is_async: bool, options: dict[str, Any]) -> Hosts:
    """`options` are further arguments of each call of `connect`."""
    parameters = connection_parameters(settings, conninfo_to_dict)
    if psycopg.pq.version() < 140000 and parameters["target_session_attrs"] == "primary":
        parameters["target_session_attrs"] = "read-write"

    kind: Any = psycopg.AsyncConnection if is_async else psycopg.Connection
    return Hosts(settings, parameters, lambda each: kind.connect(**each, **options), is_async)


def driver(is_async: bool, pool: Any, settings: Settings) -> Driver:
    adapter = partial(Psycopg, is_async)
    if pool is None:
        return Driver("postgres", partial(adapter, hosts_of(settings, is_async, {}).connect))

    if not hasattr(pool, "getconn") or inspect.iscoroutinefunction(pool.getconn) != is_async:
        expected = "AsyncConnectionPool" if is_async else "ConnectionPool"
        raise TypeError(f"database= must be a psycopg_pool.{expected}, not {type(pool).__name__}")

    watch_psycopg_pool(pool)

    # A null pool has the size 0 if it is unlimited.
    size = pool.max_size or None
    return Driver("postgres-pool", partial(adapter, pool.getconn, pool), size, partial(drain, pool))
