"""A child that a handler forks neither uses nor closes a connection of its parent."""

import asyncio
import multiprocessing
import sqlite3

import asyncpg
import pytest
from django.db import connection, connections, transaction
from sqlalchemy import text
from sqlalchemy.orm import scoped_session, sessionmaker
from tenure import Service
from tenure.testing import Drill

import stacks
import test_django as on_django
from stacks import BILLS, SCHEMA, resolve
from test_django import close_connections  # noqa: F401
from test_drivers import drill
from test_ports import service_of
from world import TIMEOUT

REFUSED = "a forked child cannot use the handler's transaction"
BACKEND = "SELECT pg_backend_pid()"


def in_child(function):
    """Returns the result of `function`, or the text of its exception."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)

    def run():
        try:
            sender.send(function())
        except Exception as error:
            sender.send(str(error))

    child = context.Process(target=run)
    child.start()
    try:
        assert receiver.poll(TIMEOUT)
        return receiver.recv()
    finally:
        child.kill()
        child.join()


async def below(stack, tx):
    """Returns the connection of the library, without the checks of the handler's argument."""
    if not stack.is_alchemy:
        return getattr(tx, "_target", tx)

    core = await resolve(tx.connection()) if hasattr(tx, "flush") else tx
    return getattr(core, "sync_connection", core).connection.driver_connection


def close_on_the_wire(raw):
    if hasattr(raw, "pgconn"):
        return raw.pgconn.finish()
    return raw.terminate() if isinstance(raw, asyncpg.Connection) else raw.close()


@pytest.mark.parametrize(
    "stack",
    [stacks.PSYCOPG, stacks.ASYNC_PSYCOPG, stacks.ASYNCPG, stacks.CORE, *stacks.SESSIONS[1::2]],
    ids=repr,
)
def test_child_cannot_use_or_close_the_transaction(db, stack):
    async def body(_, tx):
        raw = await below(stack, tx)
        assert REFUSED in in_child(lambda: stack.sql(tx, "INSERT INTO bills VALUES (2)").send(None))
        in_child(lambda: close_on_the_wire(raw))
        await stack.sql(tx, "INSERT INTO bills VALUES (1)")

    drill(db, stack, body, expect={BILLS: "1"})


@pytest.mark.parametrize("stack", [stacks.PSYCOPG_POOL, stacks.ASYNCPG_POOL], ids=repr)
def test_child_cannot_close_an_idle_connection_of_the_pool(db, stack):
    async def main():
        async with stack.database(db) as pool:
            take = pool.acquire if stack.is_async else pool.getconn
            put_back = pool.release if stack.is_async else pool.putconn

            async def body(_, tx):
                taken = await resolve(take())
                idle = getattr(taken, "_con", taken)
                await resolve(put_back(taken))
                in_child(lambda: close_on_the_wire(idle))
                await resolve(idle.execute("SELECT 1"))
                if not stack.is_async:
                    idle.rollback()

            await Drill(pool).send("orders", 1).run_async(stack.service(body))

    asyncio.run(main())


def test_child_cannot_use_the_transaction_on_sqlite(tmp_path):
    service = Service("billing")
    service.schema(SCHEMA)

    @service.on("orders")
    def handler(_, tx: sqlite3.Connection):
        cursor = tx.execute("INSERT INTO bills VALUES (1)")
        assert REFUSED in in_child(lambda: tx.execute(BILLS).fetchall())
        assert in_child(lambda: cursor.execute(BILLS).fetchall()) == "not authorized"
        assert in_child(lambda: tx.close() or tx.in_transaction) is True

    Drill(f"sqlite:{tmp_path}/db").send("orders", 1).expect(BILLS, "1").run(service)


def test_global_session_of_a_child_has_a_connection_of_its_own(db):
    engine = stacks.SESSIONS[0].engine(db)
    session = scoped_session(sessionmaker(engine))

    def body(_, tx):
        with engine.connect() as idle:
            inherited = {each.scalar(text(BACKEND)) for each in (tx, idle)}

        found = in_child(lambda: session.scalar(text(BACKEND)))
        assert isinstance(found, int) and found not in inherited

    assert Drill(session).send("orders", 1).run(service_of(body, session)).committed == 1
    engine.dispose()


def django_backend():
    return connection.cursor().execute(BACKEND).fetchone()[0]


@pytest.mark.parametrize("options", [{}, {"pool": True}], ids=["connections", "pool"])
def test_django_orm_of_a_child_has_a_connection_of_its_own(db, caplog, options):
    on_django.configure(default=on_django.postgres(db.url, **options))
    is_separate = []

    def write_and_close():
        with transaction.atomic():
            on_django.Audit.objects.filter(id=-1).delete()
        backend = django_backend()
        connections.close_all()
        return backend, "is not fenced" in caplog.text

    def compare():
        is_separate.append(in_child(django_backend) != django_backend())

    def body(_):
        on_django.Bill.objects.create(id=1)
        connections.close_all()
        backend, has_warned = in_child(write_and_close)
        assert has_warned and backend != django_backend()
        transaction.on_commit(lambda: django_backend() and compare())

    Drill("default").send("orders", 1).expect(BILLS, "1").run(on_django.service_of(body))
    assert is_separate == [True]
