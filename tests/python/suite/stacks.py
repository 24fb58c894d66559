"""Every PostgreSQL driver but Django's, behind one interface."""

import asyncio
import inspect
from contextlib import AsyncExitStack, asynccontextmanager

import asyncpg
import psycopg
import sqlalchemy
import tenure
from psycopg.conninfo import conninfo_to_dict
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy.ext.asyncio import (
    AsyncConnection,
    AsyncSession,
    async_sessionmaker,
    create_async_engine,
)
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from world import LONG_PAUSES

SCHEMA = "CREATE TABLE IF NOT EXISTS bills (id int); CREATE TABLE IF NOT EXISTS audit (id int)"
BILLS = "SELECT id FROM bills ORDER BY 1"
AUDIT = "SELECT id FROM audit ORDER BY 1"
DEADLOCK = "DO $$ BEGIN RAISE deadlock_detected; END $$"


class Base(DeclarativeBase):
    pass


class Bill(Base):
    __tablename__ = "bills"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)


class Audit(Base):
    __tablename__ = "audit"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)


class Stack:
    """A type of transaction, and a pool or engine on `library` unless that is None."""

    def __init__(self, name, kind, library):
        self.name, self.kind, self.library = name, kind, library
        self.is_async = kind is asyncpg.Connection or kind.__name__.startswith("Async")
        self.is_alchemy = kind.__module__.startswith("sqlalchemy")

    def __repr__(self):
        return self.name

    @asynccontextmanager
    async def database(self, db, isolation=None, **connect_args):
        """Yields a URL, a pool or a sessionmaker."""
        async with AsyncExitStack() as stack:
            if self.library is None:
                yield db.url
            elif self.is_alchemy:
                engine = self.engine(db, isolation, **connect_args)
                stack.push_async_callback(lambda: resolve(engine.dispose()))
                yield (async_sessionmaker if self.is_async else sessionmaker)(engine)
            elif self.library == "asyncpg":
                settings = {"default_transaction_isolation": isolation} if isolation else None
                pool = asyncpg.create_pool(
                    db.url, min_size=0, server_settings=settings, **connect_args
                )
                yield await stack.enter_async_context(pool)
            else:
                level = isolation and psycopg.IsolationLevel[isolation.replace(" ", "_")]
                kind = AsyncConnectionPool if self.is_async else ConnectionPool
                pool = kind(db.url, open=False, configure=lambda c: c.set_isolation_level(level))
                await resolve(pool.open())
                stack.push_async_callback(lambda: resolve(pool.close()))
                yield pool

    def engine(self, db, isolation=None, pre_ping=False, **connect_args):
        options = {"isolation_level": isolation} if isolation else {}
        options["pool_pre_ping"] = pre_ping
        arguments = {"dsn": db.url} if self.library == "asyncpg" else conninfo_to_dict(db.url)
        create = create_async_engine if self.is_async else sqlalchemy.create_engine
        return create(
            f"postgresql+{self.library}://", connect_args=arguments | connect_args, **options
        )

    async def sql(self, tx, text):
        await resolve(tx.execute(sqlalchemy.text(text) if self.is_alchemy else text))

    @asynccontextmanager
    async def savepoint(self, tx):
        context = tx.begin_nested() if self.is_alchemy else tx.transaction()
        if self.is_async:
            async with context:
                yield
        else:
            with context:
                yield

    def service(
        self,
        body,
        database=None,
        topic="orders",
        batches=False,
        shares=False,
        parallel_keys=None,
        **settings,
    ):
        """`body` is a coroutine function, which never suspends on a synchronous stack."""

        def blocking(argument, tx: self.kind):
            assert next(body(argument, tx).__await__(), None) is None

        async def awaiting(argument, tx: self.kind):
            await body(argument, tx)

        place = "database_url" if isinstance(database, str) else "database"
        service = tenure.Service(topic, **{place: database}, **LONG_PAUSES | settings)
        service.schema(SCHEMA)
        options = {"share_transactions": True} if shares else {}
        (service.on_batch if batches else service.on)(
            topic, parallel_keys=parallel_keys, **options
        )(awaiting if self.is_async else blocking)
        return service


async def resolve(result):
    return await result if inspect.isawaitable(result) else result


@asynccontextmanager
async def consuming(service):
    task = asyncio.create_task(service.run_async())
    try:
        yield
    finally:
        service.stop()
        await task


PSYCOPG = Stack("psycopg", psycopg.Connection, None)
PSYCOPG_POOL = Stack("psycopg-pool", psycopg.Connection, "psycopg")
ASYNC_PSYCOPG = Stack("async-psycopg", psycopg.AsyncConnection, None)
ASYNC_PSYCOPG_POOL = Stack("async-psycopg-pool", psycopg.AsyncConnection, "psycopg")
ASYNCPG = Stack("asyncpg", asyncpg.Connection, None)
ASYNCPG_POOL = Stack("asyncpg-pool", asyncpg.Connection, "asyncpg")
CORE = Stack("core", sqlalchemy.Connection, None)
ASYNC_CORE = Stack("async-core", AsyncConnection, None)
ASYNC_CORE_ASYNCPG = Stack("async-core-asyncpg", AsyncConnection, "asyncpg")
SESSIONS = [
    Stack("session-psycopg", Session, "psycopg"),
    Stack("session-psycopg2", Session, "psycopg2"),
    Stack("async-session-psycopg", AsyncSession, "psycopg"),
    Stack("async-session-asyncpg", AsyncSession, "asyncpg"),
]
POOLS = [PSYCOPG_POOL, ASYNC_PSYCOPG_POOL, ASYNCPG_POOL, *SESSIONS]
ALL = [PSYCOPG, ASYNC_PSYCOPG, ASYNCPG, CORE, ASYNC_CORE, *POOLS]
