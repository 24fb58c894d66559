"""Queued writes. `tests/service` runs the contract with them."""

import asyncio
import time
from contextlib import AsyncExitStack, suppress

import psycopg
import pytest
import tenure
from tenure.testing import Drill

import stacks
from stacks import AUDIT, BILLS, consuming, resolve
from world import DEFAULT_PAUSES, Topic

ASYNC = [stacks.ASYNC_PSYCOPG, stacks.ASYNC_PSYCOPG_POOL, stacks.ASYNCPG, stacks.ASYNCPG_POOL]
STACKS = [stacks.PSYCOPG, stacks.PSYCOPG_POOL, *ASYNC]
every_stack = pytest.mark.parametrize("stack", STACKS, ids=repr)

VIOLATION = "INSERT INTO bills VALUES (1 / 0)"


def drill(db, stack, body, values=(1,)):
    async def main():
        async with stack.database(db) as database:
            drill = Drill(database)
            for value in values:
                drill.send("orders", value)
            return await drill.run_async(stack.service(body))

    return asyncio.run(main())


def insert(stack, table="bills"):
    return f"INSERT INTO {table} VALUES ({'$1' if 'asyncpg' in stack.name else '%s'})"


async def savepoint(stack, tx):
    context = tx.transaction()
    if hasattr(context, "__aenter__"):
        return await stack.enter_async_context(context)
    return stack.enter_context(context)


@every_stack
def test_writes_keep_their_order_and_their_parameters(db, stack):
    async def body(order, tx):
        row = [0]
        for row[0] in (1, 2, 3):
            tenure.queue(tx, insert(stack), row)
        tenure.queue(tx, "UPDATE bills SET id = id * 10 WHERE id % 2 = 1")
        tenure.queue(tx, insert(stack), [5])
        await stack.sql(tx, "INSERT INTO audit SELECT sum(id) FROM bills")
        tenure.queue(tx, insert(stack), [7])

    drill(db, stack, body)
    assert (db.column(BILLS), db.column(AUDIT)) == ([2, 5, 7, 10, 30], [47])


@every_stack
def test_savepoint_undoes_only_the_writes_inside_it(db, stack):
    async def body(order, tx):
        tenure.queue(tx, insert(stack), [1])
        with suppress(KeyError):
            async with AsyncExitStack() as block:
                await savepoint(block, tx)
                tenure.queue(tx, insert(stack), [2])
                raise KeyError
        tenure.queue(tx, insert(stack), [3])

    drill(db, stack, body)
    assert db.column(BILLS) == [1, 3]


def test_cursors_copy_and_pipelines_of_psycopg_see_the_writes(db):
    stack, count = stacks.PSYCOPG, "SELECT count(*) FROM bills"

    async def body(order, tx):
        cursor, named = tx.cursor(), tx.cursor("named")
        tenure.queue(tx, "INSERT INTO bills VALUES (%(id)s)", {"id": 1})
        assert cursor.execute(count).fetchone() == (1,)

        tenure.queue(tx, psycopg.sql.SQL("INSERT INTO bills VALUES ({})").format(2))
        with named:
            assert named.execute(count).fetchone() == (2,)

        tenure.queue(tx, insert(stack), [3])
        with cursor.copy(f"COPY ({count}) TO STDOUT") as copy:
            assert list(copy.rows()) == [("3",)]

        with tx.pipeline():
            tenure.queue(tx, insert(stack), [4])
            assert tx.execute(count).fetchone() == (4,)

    drill(db, stack, body)
    assert db.column(BILLS) == [1, 2, 3, 4]


@pytest.mark.parametrize("stack", ASYNC[2:], ids=repr)
def test_statements_and_cursors_of_asyncpg_see_the_writes(db, stack):
    count = "SELECT count(*) FROM bills"

    async def body(order, tx):
        prepared, iterated, opened = await tx.prepare(count), tx.cursor(count), tx.cursor(count)
        tenure.queue(tx, insert(stack), [1])
        assert await prepared.fetchval() == 1

        tenure.queue(tx, insert(stack), [2])
        assert [row[0] async for row in iterated] == [2]

        tenure.queue(tx, insert(stack), [3])
        assert (await (await opened).fetchrow())[0] == 3

    drill(db, stack, body)
    assert db.column(BILLS) == [1, 2, 3]


def test_concurrent_queries_both_follow_the_writes(db):
    stack = stacks.ASYNC_PSYCOPG

    async def body(order, tx):
        for number in range(50):
            tenure.queue(tx, insert(stack, ("bills", "audit")[number % 2]), [number])
        queries = [tx.execute("SELECT count(*) FROM audit") for _ in range(2)]
        assert [await each.fetchone() for each in await asyncio.gather(*queries)] == [(25,)] * 2

    drill(db, stack, body)


@every_stack
@pytest.mark.parametrize("reaction", [None, tenure.Reject, tenure.Skip])
def test_handler_can_neither_catch_a_failure_nor_decide_on_it(db, stack, reaction):
    async def body(order, tx):
        tenure.queue(tx, VIOLATION)
        try:
            await stack.sql(tx, "SELECT 1")
        except Exception as error:
            if reaction:
                raise reaction from error

    with pytest.raises(AssertionError, match=r"a queued write failed: .*division by zero"):
        drill(db, stack, body)


@pytest.mark.parametrize("stack", ASYNC[::2], ids=repr)
def test_timeout_around_a_query_does_not_lose_the_writes_before_it(db, stack):
    async def body(order, tx):
        tenure.queue(tx, "SELECT pg_sleep(0.5)")
        tenure.queue(tx, insert(stack), [1])
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                await tx.execute("SELECT 1")

    with pytest.raises(AssertionError, match="cancelled while it sent queued writes"):
        drill(db, stack, body)


@pytest.mark.parametrize(
    ("stack", "batches", "blocks"),
    [
        (stacks.PSYCOPG, False, True),
        pytest.param(stacks.PSYCOPG, True, True, marks=pytest.mark.full),
        pytest.param(stacks.ASYNCPG, False, True, marks=pytest.mark.full),
        (stacks.ASYNCPG, True, False),
        pytest.param(stacks.ASYNC_PSYCOPG, True, False, marks=pytest.mark.full),
    ],
    ids=repr,
)
def test_slow_handler_that_queues_is_not_idle(db, stack, batches, blocks):
    """Together, the records take longer than a transaction may be idle."""
    topic, calls = Topic(), []
    topic.produce(range(40))

    async def body(argument, tx):
        for order in argument if batches else [argument]:
            calls.append(order.value)
            tenure.queue(tx, insert(stack), [order.value])
            time.sleep(0.1) if blocks else await asyncio.sleep(0.1)

    async def main():
        settings = topic.settings(batch_wait="500ms", shares=not batches, **DEFAULT_PAUSES)
        async with consuming(stack.service(body, db.url, topic.name, batches, **settings)):
            await asyncio.to_thread(db.has_committed, 40)

    asyncio.run(main())
    assert calls == db.column(BILLS) == list(range(40))


@pytest.mark.parametrize("stack", [stacks.PSYCOPG, stacks.ASYNCPG], ids=repr)
def test_handler_shares_transactions_once_it_has_queued(db, stack):
    topic = Topic()
    topic.produce(range(50))

    async def body(order, tx):
        tenure.queue(tx, insert(stack), [order.value])

    async def main():
        async with consuming(stack.service(body, db.url, topic.name, **topic.settings())):
            await asyncio.to_thread(db.has_committed, 50)

    asyncio.run(main())
    assert db.column(BILLS) == list(range(50))
    assert db.value("SELECT count(DISTINCT xmin::text) FROM bills") < 50


@every_stack
def test_only_the_failure_of_a_rejecting_write_is_a_rejection(db, stack):
    async def body(order, tx):
        tenure.queue(tx, insert(stack), [order.value], reject=True)
        tenure.queue(tx, VIOLATION if order.value == 0 else "SELECT")

    report = drill(db, stack, body, [1, 2**40, "text", 2])
    assert [letter.message.offset for letter in report.dead_letters] == [1, 2]
    assert db.column(BILLS) == [1, 2]

    with pytest.raises(AssertionError, match="division by zero"):
        drill(db, stack, body, [0])


@pytest.mark.parametrize("stack", [stacks.PSYCOPG, stacks.ASYNC_PSYCOPG], ids=repr)
def test_log_names_the_record_and_the_statement_and_psycopg_does_not_warn(db, stack, caplog):
    async def body(order, tx):
        for number in range(2000):
            tenure.queue(tx, VIOLATION if number == 1 else insert(stack), [1] * (number != 1))

    with pytest.raises(AssertionError, match="division by zero"):
        drill(db, stack, body)
    assert "(partition 0, offset 0)" in caplog.text
    assert f"queued: {VIOLATION}" in caplog.text
    assert "error ignored" not in caplog.text


@pytest.mark.parametrize(
    ("stack", "arguments", "problem"),
    [
        (stacks.PSYCOPG, ["SELECT %s, %s", [1]], "2 placeholders"),
        (stacks.ASYNCPG, ["SELECT $1::int, $2::int", [1]], "expects 2 arguments"),
        (stacks.PSYCOPG, ["DELETE FROM missing"], "does not exist"),
        (stacks.PSYCOPG, ["SELECT %s", "text"], "as a list or a dict"),
        (stacks.ASYNCPG, ["SELECT $1", {"a": 1}], "no named parameters"),
        (stacks.PSYCOPG, [" rollback"], "cannot be queued"),
        (stacks.PSYCOPG, ["-- undo\n/* a /* b */ */ ROLLBACK"], "cannot be queued"),
        (stacks.PSYCOPG, ["PREPARE TRANSACTION 'a'"], "cannot be queued"),
        (stacks.PSYCOPG, [b"ROLLBACK"], "cannot be queued"),
        (stacks.PSYCOPG, [psycopg.sql.SQL("ROLLBACK")], "cannot be queued"),
        (stacks.PSYCOPG, [psycopg.sql.SQL("/* {} */ ROLLBACK").format(1)], "cannot be queued"),
        (stacks.CORE, ["SELECT 1"], "execute the statement instead"),
    ],
)
def test_mistake_of_the_program_is_named_and_rejects_nothing(db, stack, arguments, problem):
    async def body(order, tx):
        tenure.queue(tx, *arguments, reject=True)

    with pytest.raises(AssertionError, match=problem):
        drill(db, stack, body)


@every_stack
def test_connection_of_an_ended_transaction_queues_nothing(db, stack):
    kept = []

    async def body(order, tx):
        kept.append(tx)
        tenure.queue(tx, insert(stack), [1])
        await resolve(tx.execute("SELECT 1"))

    drill(db, stack, body)
    with pytest.raises(tenure.Error, match="has ended"):
        tenure.queue(kept[-1], insert(stack), [2])
