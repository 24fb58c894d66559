"""Nothing that one attempt or record has used affects another."""

import asyncio
import contextvars
import io
import json
import sqlite3
import threading
import time

import psycopg
import pytest
from sqlalchemy.orm import Session
from tenure import Error, Message, Reject, Service, _custom_decoder
from tenure.testing import Drill

import stacks
from stacks import BILLS, SCHEMA, Bill, consuming
from world import DEFAULT_PAUSES, LONG_PAUSES, Database, Topic, running

# One batch, which the rejection of record 6 splits.
NUMBERS = range(8)
ACCEPTED = [0, 1, 2, 3, 4, 5, 7]


def consume(db, handler, values=NUMBERS, pauses=LONG_PAUSES, **options):
    topic = Topic()
    topic.produce(values)
    settings = topic.settings(database_url=db.url, batch_wait="500ms", **pauses)
    service = Service(topic.name, **settings)
    service.schema(SCHEMA)
    service.on(topic.name, share_transactions=True, **options)(handler)

    with running(service):
        db.has_committed(len(values))


def validate(message):
    if message.offset == 6:
        raise Reject("unknown customer")


def test_orm_object_from_a_before_step_is_stored_after_a_rollback(db):
    steps = []

    def charge(order):
        steps.append(order.value)
        return Bill(id=order.value)

    def store(order: Message[int, Bill], tx: Session):
        validate(order)
        tx.add(order.before)

    consume(db, store, before=charge)
    assert db.column(BILLS) == ACCEPTED
    assert sorted(steps) == list(NUMBERS)


async def download(order):
    return map(int, (each for each in [order.value]))


@pytest.mark.parametrize(
    "step", [lambda order: io.StringIO(f"{order.value}"), download], ids=["copied", "run-again"]
)
def test_before_result_that_the_handler_consumes_is_unused_in_each_attempt(db, step):
    def store(order, tx: psycopg.Connection):
        validate(order)
        for number in order.before:
            tx.execute("INSERT INTO bills VALUES (%s)", [int(number)])

    consume(db, store, before=step)
    assert db.column(BILLS) == ACCEPTED


def test_drill_finds_a_before_result_that_cannot_be_copied():
    service = Service("billing")

    @service.on("orders", before=download)
    def store(order, tx: sqlite3.Connection): ...

    with pytest.raises(AssertionError, match=r"result of download cannot be copied .*generator"):
        Drill().send("orders", 1).run(service)


def test_copy_keeps_local_classes_and_markers():
    class Receipt:
        state = None

    unpaid, service = object(), Service("billing")

    def charge(_):
        receipt = Receipt()
        receipt.state = unpaid
        return receipt

    @service.on("orders", before=charge)
    def store(order, tx: sqlite3.Connection):
        assert isinstance(order.before, Receipt) and order.before.state is unpaid

    assert Drill().send("orders", 1).run(service).committed == 1


@pytest.mark.parametrize("decoder", [None, json.loads])
def test_value_that_the_step_and_the_handler_mutate_is_unused_in_each_attempt(db, decoder):
    def store(order: Message[list[int]], tx: psycopg.Connection):
        validate(order)
        tx.execute("INSERT INTO bills VALUES (%s)", [order.value.pop()])

    values = [[number] for number in NUMBERS]
    consume(db, store, values, decoder=decoder, before=lambda order: order.value.clear())
    assert db.column(BILLS) == ACCEPTED


def test_value_of_a_fast_decoder_is_decoded_again_and_never_copied(
    db: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    copied: list[list[int]] = []

    class Numbers(list[int]):
        def __reduce__(self) -> tuple[type, tuple[list[int]]]:
            copied.append(self)
            return list, (list(self),)

    def store(order: Message[Numbers], tx: psycopg.Connection) -> None:
        validate(order)
        tx.execute("INSERT INTO bills VALUES (%s)", [order.value.pop()])

    monkeypatch.setattr(_custom_decoder, "monotonic", lambda: 0.0)
    consume(db, store, decoder=lambda payload: Numbers([int(payload)]))
    assert (db.column(BILLS), copied) == (ACCEPTED, [])


def test_slow_or_failing_decoder_runs_outside_the_transaction(db, caplog):
    decoded, troubles = [], iter(["outage", "delay"])

    def decode(payload):
        match next(troubles, None) if payload == b"3" else None:
            case "outage":
                raise ConnectionError("the registry is down")
            case "delay":
                # Longer than a transaction may be idle.
                time.sleep(3.5)
        decoded.append(int(payload))
        return [int(payload)]

    def store(order, tx: psycopg.Connection):
        validate(order)
        tx.execute("INSERT INTO bills VALUES (%s)", order.value)

    consume(db, store, pauses=DEFAULT_PAUSES, decoder=decode)
    assert db.column(BILLS) == ACCEPTED
    assert decoded.count(3) == 1
    assert "the decoder failed at offset 3: ConnectionError" in caplog.text
    assert "handler" not in caplog.text


@pytest.mark.parametrize("stack", [stacks.PSYCOPG, stacks.ASYNC_PSYCOPG], ids=repr)
def test_context_variable_of_one_call_is_invisible_to_the_next(db, stack):
    tenant, seen = contextvars.ContextVar("tenant"), set()

    async def body(order, tx):
        seen.add(tenant.get())
        tenant.set(order.value)
        await stack.sql(tx, "SELECT 1")
        assert tenant.get() == order.value

    tenant.set("the application's")
    Drill(db.url).send("orders", 1).send("orders", 2).run(stack.service(body))
    assert seen == {"the application's"}


def test_context_variable_of_one_before_step_is_invisible_to_the_next():
    user, service = contextvars.ContextVar("user", default=None), Service("billing")

    @service.on("orders", before=lambda order: user.get() or user.set(order.value).var.get())
    def store(order, tx: sqlite3.Connection):
        assert order.before == order.value

    assert Drill().send("orders", 1).send("orders", 2).run(service).committed == 2


@pytest.mark.parametrize(
    "stack",
    [stacks.ASYNC_PSYCOPG, stacks.ASYNCPG_POOL, stacks.ASYNC_CORE, stacks.ASYNC_CORE_ASYNCPG],
    ids=repr,
)
def test_tasks_that_gather_leaves_running_write_nothing(db, stack):
    topic = Topic()
    topic.produce(NUMBERS)

    async def body(orders, tx):
        turn, is_rejected = asyncio.Lock(), any(order.offset == 6 for order in orders)

        async def store(order):
            validate(order)
            # The tasks of a failed attempt wake during the following ones.
            await asyncio.sleep(0.02 * order.value * is_rejected)
            async with turn:
                await stack.sql(tx, f"INSERT INTO bills SELECT {order.value} FROM pg_sleep(0.01)")

        await asyncio.gather(*map(store, orders))

    async def main():
        async with stack.database(db) as database:
            settings = topic.settings(batch_wait="500ms")
            async with consuming(stack.service(body, database, topic.name, True, **settings)):
                await asyncio.to_thread(db.has_committed, len(NUMBERS))

    asyncio.run(main())
    assert db.column(BILLS) == ACCEPTED
    assert db.value("SELECT count(*) FROM tenure_dead_letter") == 1


@pytest.mark.parametrize("stack", stacks.ALL, ids=repr)
def test_transaction_that_a_handler_keeps_is_unusable_in_later_attempts(db, stack):
    kept = []

    async def body(order, tx):
        for earlier in kept:
            with pytest.raises(Exception, match=r"transaction has ended|closed"):
                await stack.sql(earlier, "INSERT INTO bills VALUES (-1)")

        kept.append(tx)
        await stack.sql(tx, f"INSERT INTO bills VALUES ({order.value})")

    async def main():
        async with stack.database(db) as database:
            drill = Drill(database).send("orders", 1).send("orders", 2).expect(BILLS, "1\n2")
            await drill.run_async(stack.service(body))

    asyncio.run(main())


def test_cursor_that_another_thread_keeps_is_unusable_in_later_attempts(db):
    cursors, errors = [], []

    def write_late():
        try:
            cursors[0].execute("INSERT INTO bills VALUES (-1)")
        except Error as error:
            errors.append(error)

    async def body(_, tx):
        assert isinstance(tx, psycopg.Connection)
        if cursors:
            thread = threading.Thread(target=write_late)
            thread.start()
            thread.join()
        cursors.append(tx.cursor())

    Drill(db.url).send("orders", 1).expect(BILLS, "").run(stacks.PSYCOPG.service(body))
    assert "wait for every task and thread" in str(errors[0])
