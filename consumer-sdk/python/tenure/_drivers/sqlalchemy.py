"""SQLAlchemy 2 on psycopg, psycopg2, asyncpg or SQLite."""

from collections.abc import Callable, Coroutine
from contextlib import closing, nullcontext
from contextvars import ContextVar
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any, NoReturn, TypeVar

from sqlalchemy import URL, Engine, NullPool, Pool, QueuePool, StaticPool, create_engine, event
from sqlalchemy.orm import Session

from .. import _effects, _fork
from .._errors import HAS_BEGUN
from .._log import logger
from .._native import Error, Settings, check_locks
from .._unfenced import UnfencedWrites
from .._wires import ENDED_BY_HANDLER, Library, Wire, resolve, wire_of
from .._wires.sqlite import PRAGMAS
from .base import Callback, Driver
from .checkout import WatchedCheck, watch_connection
from .hosts import Hosts
from .layered import Attempt, Layered, enter
from .sqlalchemy_global import GlobalSession, global_session, selects_flask_binds
from .sqlalchemy_session import CallSession
from .url import connection_parameters

T = TypeVar("T")

LIBRARIES: dict[str, Library] = {
    "psycopg": "psycopg",
    "psycopg2": "psycopg2",
    "asyncpg": "asyncpg",
    "pysqlite": "sqlite",
    "aiosqlite": "sqlite",
}

# The connection of the handler that runs in this context, and where its other writes are reported.
_fenced: ContextVar[tuple[object, UnfencedWrites] | None] = ContextVar("tenure_tx", default=None)


class SqlAlchemy(Layered):
    """Each attempt checks out a `Connection`, and each handler call gets a `Session`."""

    def __init__(
        self,
        engine: Any,
        sessions: Any,
        scoped: GlobalSession | None,
        unfenced: UnfencedWrites,
        is_own: bool,
    ) -> None:
        super().__init__(wire_of(LIBRARIES[engine.driver]), is_borrowed=True)
        self._discards_on_rollback = engine.dialect.is_async
        self._engine = engine
        self._sessions = sessions
        self._scoped = scoped
        self._unfenced = unfenced
        self._is_own = is_own
        self._connection: Any = None
        self._open_sessions: list[CallSession] = []
        # The execution options with which the connection was checked out.
        self._options: object = None
        self._refusal: Error | None = None

    @property
    def refusal(self) -> Error | None:
        return self._refusal

    @property
    def _synchronous(self) -> Any:
        return getattr(self._connection, "sync_connection", self._connection)

    def start_call(self, is_shared: bool) -> None:
        super().start_call(is_shared)
        self._refusal = None
        # An earlier call of a shared transaction may have chosen a schema.
        self._synchronous._execution_options = self._options

    async def with_global_session(self, scoped: GlobalSession, call: Coroutine[Any, Any, T]) -> T:
        """Runs a handler and its middleware, for which the global session is the fenced one."""
        session = self._open_session()
        session.allow_close()
        scoped.keep_bind(session.argument)

        with scoped.replaced_by(session.argument):
            await self._block(session.join)
            result = await call

            # Middleware may have written after the handler.
            await self.after_handler()
            if not session.awaits_outcome:
                await self._block(self._open_sessions.pop().finish)
        return result

    async def after_handler(self) -> Callback | None:
        if not self._connection.in_transaction():
            raise Error("a handler must not end its transaction: use begin_nested() to undo writes")
        await super().after_handler()
        if self._sessions is None:
            return None

        session = self._open_sessions[-1]
        await self._block(session.prepare)
        await super().after_handler()
        if session.awaits_outcome:
            return partial(self._after_call, session, session.finish)

        if not self._scoped:
            await self._block(self._open_sessions.pop().finish)
        return None

    async def commit(self, sql: str) -> None:
        # A later handler call may have changed an object of an earlier session.
        for session in self._open_sessions:
            if session.has_changes():
                await self._after_call(session, session.flush_after_call)

        await super().commit(sql)
        self._open_sessions = []

    def after_fork(self) -> None:
        """The child's engine gets an empty pool, as SQLAlchemy recommends."""
        super().after_fork()
        engine = getattr(self._engine, "sync_engine", self._engine)
        _fork.keep(engine.pool)
        engine.dispose(close=False)

        if self._scoped:
            self._scoped.after_fork()

    async def _connect(self) -> Any:
        self._connection = await enter(self._checkout, self._engine.connect())
        return self._synchronous.connection.driver_connection

    async def _configure(self) -> None:
        pooled = self._synchronous.connection
        # A static pool shares its connection anyway, and would lose a database in memory.
        if not isinstance(self._engine.pool, StaticPool):
            pooled.info["tenure_wire"] = self._wire

        if self._engine.driver == "asyncpg" and _statement_name(pooled.dbapi_connection) is None:
            await self._wire.refuse_counted_names()

        if self._wire.store == "postgres" and pooled.dbapi_connection.autocommit:
            # Overrides AUTOCOMMIT until the connection is released.
            level = self._connection.default_isolation_level
            level = "READ COMMITTED" if level in (None, "AUTOCOMMIT") else level
            await resolve(self._connection.execution_options(isolation_level=level))

        if self._is_own and self._wire.store == "sqlite" and "tenure" not in pooled.info:
            await self._wire.query(PRAGMAS)
            pooled.info["tenure"] = True

    async def _begin(self) -> None:
        self._options = self._synchronous._execution_options
        self._synchronous._tenure_check_options = self._check_options

        # After invalidate() and rollback(), SQLAlchemy would take another connection of the pool.
        self._synchronous._revalidate_connection = _refuse_to_reconnect
        self._transaction.callback(delattr, self._synchronous, "_revalidate_connection")

        # Within this block, SQLAlchemy refuses to start a second transaction.
        await enter(self._transaction, self._connection.begin())
        if self._engine.driver == "asyncpg":
            # SQLAlchemy sends BEGIN with its own first statement.
            await self._connection.exec_driver_sql("SET TRANSACTION READ WRITE")

    async def _argument(self, attempt: Attempt) -> object:
        _fenced.set((self._synchronous, self._unfenced))
        self._synchronous._tenure_guard = partial(self._guard, attempt)
        if self._sessions is None:
            return self._connection

        if not self._scoped:
            await self._block(self._open_session().join)
        return self._open_sessions[-1].argument

    def _guard(self, attempt: Attempt, statement: str) -> None:
        attempt.check()
        check_locks(statement)
        if self._scoped and self._open_sessions:
            self._open_sessions[-1].note_statement(statement)

    def _check_options(self, connection: Any, options: dict[str, Any]) -> None:
        """Drops the options of a transaction that already apply, and refuses the others."""
        for name, characteristic in connection.dialect.connection_characteristics.items():
            if name not in options or not characteristic.transactional:
                continue

            value = options.pop(name)
            if not _applies(connection, characteristic, value):
                self._refusal = Error(f"cannot apply {name}={value!r}: {HAS_BEGUN}")
                raise self._refusal

    def _open_session(self) -> CallSession:
        # close() drops pending rows, so a closed session must fail in `after_handler`.
        session = self._sessions(
            bind=self._connection, join_transaction_mode="rollback_only", close_resets_only=False
        )
        self._open_sessions.append(CallSession(session))
        return self._open_sessions[-1]

    async def _after_call(self, session: CallSession, function: Callable[[], None]) -> None:
        """The session's listeners find the same global session as its handler did."""
        with self._scoped.replaced_by(session.argument) if self._scoped else nullcontext():
            await self._block(function)

    async def _unwind(self) -> None:
        while self._open_sessions:
            session, is_first = self._open_sessions.pop(), self._connection.in_transaction()
            try:
                await self._after_call(session, partial(session.roll_back, is_first))
            except Exception:
                logger.warning("cannot roll back a session", exc_info=True)
                await self._discard()
        await super()._unwind()

    async def _invalidate(self) -> None:
        if not self._connection.closed:
            await resolve(self._connection.invalidate())

        # The engine borrows from a pool of psycopg, to which close() returns no closed connection.
        pool: Any = getattr(self._wire.raw, "_pool", None)
        if getattr(pool, "close_returns", False):
            await resolve(pool.putconn(self._wire.raw))

    async def close(self) -> None:
        had_connection = self._connected is not None
        await super().close()

        # An idle lane has left its connection in the engine's pool.
        if self._is_own and not had_connection and self._engine.name != "sqlite":
            await self._block(self._engine.pool.dispose)

    async def _block(self, function: Callable[[], None]) -> None:
        if not self._engine.dialect.is_async:
            return function()

        from sqlalchemy.util import greenlet_spawn

        await greenlet_spawn(function)


def driver(
    kind: type, is_async: bool, database: Any, configured: Any, settings: Settings
) -> Driver:
    """`configured` is the service's own `database`, whose sessions a drill keeps."""
    given = global_session(database)
    scoped = given or global_session(configured)
    candidates = given.sessions if given else database, scoped.sessions if scoped else configured
    makers = [each for each in candidates if hasattr(each, "kw")]

    sessions: Any = None
    if any(base.__name__ in ("Session", "AsyncSession") for base in kind.__mro__):
        sessions = next(iter(makers), kind)
        _validate_sessions(sessions, is_async, scoped)
    elif scoped:
        raise TypeError("database= is a global session: annotate `tx` as Session or AsyncSession")

    if database is None:
        engine = _create_engine(is_async, settings)
    else:
        engine = engine_of(database)
        _validate_engine(engine, is_async)

    async def close() -> None:
        if database is None:
            await resolve(engine.dispose())

    # A session applies its options to the connection, which refuses a level within a transaction.
    bound, options = engine, dict(getattr(sessions, "kw", {}).get("execution_options") or {})
    if level := options.pop("isolation_level", None):
        sessions = partial(sessions, execution_options=options)
        if engine.name != "sqlite":
            bound = engine.execution_options(isolation_level=level)

    # On the class, because the application's engine is often not the one that the service got.
    # SQLAlchemy 2.0.30 also refuses listeners on connections of `engine.execution_options(...)`.
    if not event.contains(Engine, "before_cursor_execute", _before_statement):
        event.listen(Engine, "before_cursor_execute", _before_statement)
        event.listen(Engine, "set_connection_execution_options", _before_options)
        event.listen(Pool, "reset", _before_return)

    connect = partial(SqlAlchemy, bound, sessions, scoped, UnfencedWrites(), database is None)
    if engine.name == "sqlite":
        selected = Driver("sqlite", connect, close=close)
    elif database is None:
        selected = Driver("postgres", connect, renew_pool=close, close=close)
    else:
        _watch_checkouts(getattr(engine, "sync_engine", engine))
        renew = partial(_renew_pool, engine)
        selected = Driver("postgres-pool", connect, _pool_size(engine.pool), renew)
    return selected._replace(around=partial(_around, scoped)) if scoped else selected


def engine_of(database: Any) -> Any:
    """Returns what `database` is bound to, which need not be an engine."""
    if scoped := global_session(database):
        return scoped.engine
    return database.kw.get("bind") if hasattr(database, "kw") else database


def _watch_checkouts(engine: Any) -> None:
    """Covers `pool_pre_ping`, and the application's listeners, which run after it."""
    dialect = engine.dialect
    if isinstance(dialect.do_ping, WatchedCheck):
        return

    def on_checkout(connection: object, *_: object) -> None:
        watch_connection(dialect.get_driver_connection(connection))

    dialect.do_ping = WatchedCheck(dialect.do_ping, dialect.get_driver_connection)
    event.listen(engine, "checkout", on_checkout, insert=True)


async def _around(scoped: GlobalSession, call: Coroutine[Any, Any, T], connection: object) -> T:
    """Gives each call of the user's code what a web request has."""
    with closing(call):
        if isinstance(connection, SqlAlchemy):
            return await connection.with_global_session(scoped, call)

        with scoped.app_context():
            try:
                return await call
            finally:
                await scoped.remove()


def _before_statement(connection: object, _cursor: object, statement: str, *_: object) -> None:
    if guard := getattr(connection, "_tenure_guard", None):
        guard(statement)
    if (found := _fenced.get()) is None:
        return

    fenced, unfenced = found
    if connection is not fenced and (effects := _effects.current.get()) and effects.is_running:
        unfenced.note(statement)


def _before_return(_connection: object, record: Any, _state: object) -> None:
    """A pool discards a connection whose reset fails.

    Otherwise a request could take the connection that a handler has closed, while its wire still
    refuses statements and its lane has yet to roll it back.
    """
    wire: Wire | None = record.info.pop("tenure_wire", None) if record else None
    if wire and wire.has_handlers:
        wire.is_returned = not wire.is_closed
        raise Error(ENDED_BY_HANDLER)


def _refuse_to_reconnect() -> NoReturn:
    raise Error("the transaction has ended, because its connection was closed, invalidated or lost")


def _before_options(connection: Any, options: dict[str, Any]) -> None:
    if (
        check := getattr(connection, "_tenure_check_options", None)
    ) and connection.in_transaction():
        check(connection, options)


def _applies(connection: Any, characteristic: Any, value: object) -> bool:
    """Whether the open transaction has the isolation level or the flag `value`."""
    if connection.dialect.name == "sqlite":
        # Its transactions are serializable, which satisfies every level.
        return str(value).upper() != "AUTOCOMMIT"

    raw = connection.connection.dbapi_connection
    current = characteristic.get_characteristic(connection.dialect, raw)
    if isinstance(value, str):
        return bool(current == value.replace("_", " ").upper())
    return bool(current) == bool(value)


def _create_engine(is_async: bool, settings: Settings) -> Any:
    create: Any = create_engine
    if is_async:
        # Needs greenlet.
        from sqlalchemy.ext.asyncio import create_async_engine as create

    if (settings.database_url or "").startswith("sqlite:"):
        url = URL.create(f"sqlite{'+aiosqlite' * is_async}", database=settings.sqlite_path())
        return create(url, poolclass=StaticPool, connect_args={"check_same_thread": False})

    # Rust limits the number of lanes, so the pool needs no limit.
    create = partial(create, pool_size=0, pool_use_lifo=True)
    if not find_spec("psycopg") and is_async and find_spec("asyncpg"):
        from .asyncpg import connector

        # asyncpg's close() waits for the server, so a silent connection would block dispose().
        engine = create("postgresql+asyncpg://", async_creator=connector(settings))
        event.listen(
            engine.sync_engine, "close", lambda each, _: each.driver_connection.terminate()
        )
        return engine
    if not find_spec("psycopg") and not is_async and find_spec("psycopg2"):
        library, parameters = import_module("psycopg2"), connection_parameters(settings)
        hosts = Hosts(settings, parameters, lambda each: library.connect(**each), is_async)
        return create("postgresql+psycopg2://", creator=hosts.connect_blocking)

    from .psycopg import hosts_of

    options: dict[str, Any] = {}
    hosts = hosts_of(settings, is_async, options)
    creator = {"async_creator": hosts.connect} if is_async else {"creator": hosts.connect_blocking}
    engine = create("postgresql+psycopg://", **creator)

    # The dialect registers its adapters, such as that of hstore, in a context for all connections.
    options.update(engine.dialect.create_connect_args(engine.url)[1])
    return engine


def _validate_sessions(sessions: Any, is_async: bool, scoped: GlobalSession | None) -> None:
    options, kind = getattr(sessions, "kw", {}), getattr(sessions, "class_", sessions)
    if hasattr(kind, "sync_session_class") != is_async:
        raise _unsupported(is_async)
    if options.get("binds"):
        raise TypeError("a sessionmaker with binds= writes outside the fence: use bind=")
    if options.get("twophase"):
        raise TypeError("a sessionmaker with twophase=True commits outside the fence: remove it")

    if not kind.commit.__module__.startswith("sqlalchemy."):
        raise TypeError(
            f"{kind.__name__} overrides commit(), which Tenure does not call: "
            "use before_commit and after_commit listeners"
        )
    if is_async:
        synchronous = options.get("sync_session_class") or kind.sync_session_class
        _validate_sessions(synchronous, False, None)
    elif kind.get_bind is not Session.get_bind and not (scoped and selects_flask_binds(kind)):
        raise TypeError(
            f"{kind.__name__} overrides get_bind(), so it can write outside the fence: "
            "give the service a sessionmaker with the default class"
        )


def _validate_engine(engine: Any, is_async: bool) -> None:
    if not hasattr(engine, "pool") or engine.dialect.is_async != is_async:
        raise _unsupported(is_async)
    if engine.driver not in LIBRARIES or engine.name not in ("postgresql", "sqlite"):
        raise TypeError(
            f"the engine uses {engine.name}+{engine.driver}: "
            "create it with postgresql+psycopg://, +psycopg2:// or +asyncpg://"
        )
    if type(engine.pool).__name__ == "SingletonThreadPool":
        raise TypeError(
            "each thread would get its own SQLite database: use a file, or create the engine with "
            'poolclass=StaticPool and connect_args={"check_same_thread": False}'
        )


def _unsupported(is_async: bool) -> TypeError:
    if is_async:
        return TypeError(
            "database= must be the async_scoped_session that your code uses, or else an "
            "async_sessionmaker or an AsyncEngine; sessions must be bound to an engine"
        )
    return TypeError(
        "database= must be the global session that your code uses (Flask-SQLAlchemy's `db` or a "
        "scoped_session), or else a sessionmaker or an Engine; sessions must be bound to an engine"
    )


def _pool_size(pool: object) -> int | None:
    if not isinstance(pool, QueuePool | NullPool):
        raise TypeError(f"{type(pool).__name__} shares connections: use the default pool")
    if isinstance(pool, QueuePool) and (overflow := getattr(pool, "_max_overflow", -1)) >= 0:
        # SQLAlchemy sets no limit for a pool of size 0.
        return pool.size() + overflow if pool.size() else None
    return None


async def _renew_pool(engine: Any) -> None:
    """Does what SQLAlchemy does after a disconnect. `dispose()` would forget borrowed connections,
    and so exceed the pool's limit.
    """
    engine.pool._invalidate(None)


def _statement_name(adapter: Any) -> str | None:
    """The result of the engine's `prepared_statement_name_func`."""
    name: str | None = adapter._prepared_statement_name_func()
    return name
