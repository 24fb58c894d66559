"""Pools that test a connection, or wait for one, before they hand it over."""

import asyncio
import logging
from contextlib import ExitStack

import pytest
import sqlalchemy
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from proxy import Proxy
from stacks import ASYNC_PSYCOPG_POOL, BILLS, PSYCOPG_POOL, SESSIONS, consuming, resolve
from world import DEFAULT_PAUSES, Topic, eventually, running


async def check_recovery(stack, database, proxy):
    async def body(order, tx):
        await stack.sql(tx, f"INSERT INTO bills VALUES ({order.value})")

    topic = Topic()
    service = stack.service(body, database, topic.name, **topic.settings(**DEFAULT_PAUSES))
    async with consuming(service):
        await asyncio.to_thread(proxy.check_recovery, topic)
    assert proxy.db.column(BILLS) == [1, 2]


@pytest.mark.parametrize("stack", SESSIONS[1:], ids=repr)
def test_pre_ping_of_a_silent_connection_is_interrupted(db, stack):
    async def run():
        with Proxy(db) as proxy:
            engine = stack.engine(proxy, pre_ping=True)
            await check_recovery(stack, engine, proxy)
        await resolve(engine.dispose())

    asyncio.run(run())


def test_checkout_listener_on_a_silent_connection_is_interrupted(db):
    def ping(connection, *_):
        connection.execute("SELECT 1")
        connection.rollback()

    with Proxy(db) as proxy:
        engine = SESSIONS[0].engine(proxy)
        sqlalchemy.event.listen(engine, "checkout", ping)
        asyncio.run(check_recovery(SESSIONS[0], engine, proxy))
    engine.dispose()


@pytest.mark.parametrize("stack", [PSYCOPG_POOL, ASYNC_PSYCOPG_POOL], ids=repr)
def test_check_of_a_silent_connection_is_interrupted(db, stack):
    kind = AsyncConnectionPool if stack.is_async else ConnectionPool

    async def run():
        with Proxy(db) as proxy:
            pool = kind(proxy.url, open=False, check=kind.check_connection)
            await resolve(pool.open(wait=True))
            await check_recovery(stack, pool, proxy)
        await resolve(pool.close())

    asyncio.run(run())


def test_wait_for_a_stopped_database_is_not_blamed_on_the_handler(db, caplog):
    async def body(order, tx):
        tx.execute("INSERT INTO bills VALUES (%s)", [order.value])

    caplog.set_level(logging.DEBUG, "tenure")
    topic = Topic()

    with ExitStack() as server:
        pool = ConnectionPool(server.enter_context(Proxy(db)).url, open=False)
        service = PSYCOPG_POOL.service(body, pool, topic.name, **topic.settings(**DEFAULT_PAUSES))
        pool.open(wait=True)

        with running(service), pool:
            topic.produce([1])
            db.has_committed(1)

            server.close()
            topic.produce([2])
            eventually(lambda: "a cancelled call" in caplog.text)

    assert "still waits for a connection" in caplog.text
    assert "give blocking calls a timeout" not in caplog.text
