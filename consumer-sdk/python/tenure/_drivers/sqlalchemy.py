"""PostgreSQL through SQLAlchemy 2 on psycopg 3."""

from functools import partial
from typing import Any

from sqlalchemy import NullPool, QueuePool, create_engine

from .._native import Error, Settings
from .base import Driver
from .postgres import Postgres, connection_parameters, enter, resolve


class SqlAlchemy(Postgres):
    def __init__(self, engine: Any, sessions: Any, is_borrowed: bool) -> None:
        super().__init__(is_borrowed)
        self._engine = engine
        self._sessions = sessions
        self._connection: Any = None
        self._session: Any = None

    async def after_handler(self) -> None:
        if not self._connection.in_transaction():
            raise Error("a handler must not end its transaction: use begin_nested() to undo writes")
        await super().after_handler()

        if self._session is not None:
            await resolve(self._session.flush())
            await self._join()

    async def _connect(self) -> Any:
        self._connection = await enter(self._checkout, self._engine.connect())
        # Overrides AUTOCOMMIT until the connection is released.
        await resolve(self._connection.execution_options(isolation_level="READ COMMITTED"))

        synchronous = getattr(self._connection, "sync_connection", self._connection)
        return synchronous.connection.driver_connection

    async def _begin(self) -> object:
        # Within this block, SQLAlchemy refuses to start a second transaction.
        await enter(self._transaction, self._connection.begin())
        if self._sessions is None:
            return self._connection

        # close() drops pending rows, so a closed session must fail in `after_handler`.
        session = self._sessions(
            bind=self._connection, join_transaction_mode="rollback_only", close_resets_only=False
        )
        self._session = await enter(self._transaction, session)
        await self._join()
        return session

    async def _join(self) -> None:
        """The rollback() of a session that has not joined would drop its rows unnoticed."""
        await resolve(self._session.connection())

    async def _discard(self) -> None:
        if not self._connection.closed:
            await resolve(self._connection.invalidate())


def driver(kind: type, is_async: bool, database: Any, settings: Settings) -> Driver:
    sessions = kind if kind.__name__.endswith("Session") else None
    if database is None:
        own = _create_engine(is_async, settings)
        return Driver("postgres", partial(SqlAlchemy, own, sessions, is_borrowed=False))

    engine = database
    if sessions and hasattr(database, "kw"):
        engine, sessions = database.kw.get("bind"), database
        if database.kw.get("binds"):
            raise TypeError("a sessionmaker with binds= writes outside the fence: use bind=")

    _validate(engine, is_async)
    connect = partial(SqlAlchemy, engine, sessions, is_borrowed=True)
    return Driver("postgres-pool", connect, _pool_size(engine.pool))


def _create_engine(is_async: bool, settings: Settings) -> object:
    url, parameters = "postgresql+psycopg://", connection_parameters(settings)
    if not is_async:
        return create_engine(url, poolclass=NullPool, connect_args=parameters)

    # Needs greenlet.
    from sqlalchemy.ext.asyncio import create_async_engine

    return create_async_engine(url, poolclass=NullPool, connect_args=parameters)


def _validate(engine: Any, is_async: bool) -> None:
    if not hasattr(engine, "pool") or engine.dialect.is_async != is_async:
        expected = "AsyncEngine" if is_async else "Engine"
        raise TypeError(f"database= must be an {expected}, or a sessionmaker that is bound to one")
    if engine.driver != "psycopg":
        raise TypeError(f"the engine uses {engine.driver}: create it with postgresql+psycopg://")


def _pool_size(pool: object) -> int | None:
    if not isinstance(pool, QueuePool | NullPool):
        raise TypeError(f"{type(pool).__name__} shares connections: use the default pool")
    if isinstance(pool, QueuePool) and (overflow := getattr(pool, "_max_overflow", -1)) >= 0:
        return pool.size() + overflow
    return None
