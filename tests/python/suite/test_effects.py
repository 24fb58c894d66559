"""Publishing, deferring, skipping and callbacks. `tests/service` runs them with Kafka."""

import pickle
import re
import sqlite3
import threading
import time
import uuid
from contextlib import closing
from datetime import timedelta

import psycopg
import psycopg2
import pytest
import tenure
from sqlalchemy.orm import Session
from tenure import Error, Message, Reject, RetryAfter, Service, Skip
from tenure.testing import Drill, Published

from stacks import SCHEMA, Bill
from world import TIMEOUT, Topic, eventually, running


def publishing(handler):
    service = Service("billing")
    service.schema(SCHEMA)
    service.publishes("invoices")
    service.on("orders")(handler)
    return service


def test_keys_values_and_headers_are_encoded_and_a_savepoint_undoes_a_record(db):
    key = uuid.UUID(int=1)

    def bill(order: Message[int], tx: psycopg.Connection):
        with tx.transaction(force_rollback=True):
            service.publish(tx, "invoices", "draft", 0)
        service.publish(tx, "invoices", key, {"at": timedelta(0)}, headers={"a": "ü", "%s": None})
        service.publish(tx, "invoices", 7, b"\xff'\\")
        service.publish(tx, "invoices", None, None, headers=order.headers * 2)

    service = publishing(bill)
    assert Drill(db.url).send("orders", 1, headers={"b": b"1"}).run(service).published == [
        Published(
            "invoices", str(key).encode(), b'{"at":"PT0S"}', [("a", b"\xc3\xbc"), ("%s", None)]
        ),
        Published("invoices", b"7", b"\xff'\\", []),
        Published("invoices", None, None, [("b", b"1")] * 2),
    ]


def test_session_is_flushed_before_the_record_gets_its_id(db):
    def bill(order: Message[int], tx: Session):
        tx.add(Bill(id=order.value))
        service.publish(tx, "invoices", "key", order.value)
        assert not tx.new

    service = publishing(bill)
    Drill(db.url).send("orders", 1).expect_published("invoices", "key|1").run(service)


def test_other_code_publishes_with_its_own_transaction(db):
    def ignore(order, tx: psycopg.Connection):
        pass

    service = publishing(ignore)
    Drill(db.url).send("orders", 1).run(service)

    with closing(psycopg2.connect(db.url)) as connection:
        service.publish(connection, "invoices", "key", "rolled back")
        connection.rollback()
        service.publish(connection, "invoices", "key", "committed")
        connection.commit()
    assert db.column("SELECT record_value FROM tenure_outbox") == [b'"committed"']


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize(
    ("method", "topic", "problem"),
    [
        ("publish_async", "invoices", "must await publish_async"),
        ("publish", "invoices", "the transaction is async"),
        ("publish", "other", "declare it with `publishes`"),
    ],
)
def test_careless_publishing_fails_the_handler(db, method, topic, problem):
    async def bill(order, tx: psycopg.AsyncConnection):
        getattr(service, method)(tx, topic, "key", 1)

    service = publishing(bill)
    with pytest.raises(AssertionError, match=problem):
        Drill(db.url).send("orders", 1).run(service)


def test_oversized_record_can_be_rejected_and_sqlite_is_refused(db):
    def bill(size: Message[int], tx: psycopg.Connection):
        try:
            service.publish(tx, "invoices", "key", bytes(size.value))
        except psycopg.DataError as error:
            raise Reject(str(error)) from error

    def in_sqlite(order, tx: sqlite3.Connection):
        pass

    service = publishing(bill)
    [letter] = Drill(db.url).send("orders", 1_000_000).run(service).dead_letters
    assert "takes at most 1000000" in letter.reason
    with pytest.raises(Error, match="requires PostgreSQL"):
        Drill().send("orders", 1).run(publishing(in_sqlite))


def test_handlers_are_selected_and_a_deferred_record_returns():
    service = Service("billing", attempts_max=2)
    service.schema("CREATE TABLE orders (id int, paid_at int)")

    def check(order):
        if order.value == 0:
            raise Skip

    @service.on("events", when_header={"type": ["created", "renewed"]}, before=check)
    def create(order: Message[int], tx: sqlite3.Connection):
        tx.execute("INSERT INTO orders VALUES (?, NULL)", [order.value])

    @service.on_batch("events", when_field={"meta.version": 2})
    def pay(payments: list[Message[dict]], tx: sqlite3.Connection):
        for each in payments:
            values = [each.attempt, each.value["id"]]
            if not tx.execute("UPDATE orders SET paid_at = ? WHERE id = ?", values).rowcount:
                raise RetryAfter(timedelta(hours=1), "no order")

    drill = Drill()
    for id in 1, 2:
        drill.send("events", {"meta": {"version": 2}, "id": id})
    drill.send("events", 1, headers={"type": b"renewed"}).send("events", "other")
    drill.send("events", 0, headers={"type": b"created"})

    report = drill.expect_deferred(2).run(service)
    assert [(each.reason, each.message.attempt) for each in report.deferred] == [
        ("no order", 1)
    ] * 2

    drill.retry_deferred().expect_deferred(0).expect("SELECT * FROM orders", "1|2")
    [letter] = drill.run(service).dead_letters
    assert letter.reason == "still deferred at attempt 2: no order"


def test_callbacks_run_once_and_only_for_the_attempt_that_commits():
    service, calls = Service("billing"), []

    @service.on("orders")
    def bill(order: Message[int], tx: sqlite3.Connection):
        tenure.after_commit(lambda: 1 / 0)
        tenure.after_commit(lambda: calls.append((order.value, tx.in_transaction)))
        if order.value < 0:
            raise Reject("negative")

    Drill().send("orders", 1).send("orders", -2).send("orders", 3).run(service)
    assert calls == [(1, False), (3, False)]
    with pytest.raises(Error, match="only a running handler"):
        tenure.after_commit(print)


def calling_back(db, topic, callback):
    service = Service(topic.name, **topic.settings(database_url=db.url))

    @service.on(topic.name)
    def bill(order: Message[int], tx: psycopg.Connection):
        for step in range(order.value):
            tenure.after_commit(lambda step=step: callback((order.offset, step)))

    return running(service)


@pytest.mark.full
def test_slow_callbacks_stay_in_order_and_are_no_outage(db, caplog):
    topic, calls = Topic(), []
    topic.produce([14])

    with calling_back(db, topic, lambda call: (time.sleep(1), calls.append(call))):
        db.has_committed(1)
        topic.produce([1])
        eventually(lambda: len(calls) == 15)

    assert calls == sorted(calls)
    assert not re.search("no response|stopped responding|still running", caplog.text)


def test_partition_continues_past_a_callback_that_hangs(db, caplog):
    topic, released, calls = Topic(), threading.Event(), []
    topic.produce([2])

    with calling_back(db, topic, lambda call: (released.wait(2 * TIMEOUT), calls.append(call))):
        db.has_committed(1)
        topic.produce([0])
        db.has_committed(2)
        assert not calls

        released.set()
        eventually(lambda: calls == [(0, 0), (0, 1)])

    assert "a commit callback has run for 10s" in caplog.text


def test_callbacks_that_outlast_their_service_are_logged(db, caplog):
    topic = Topic()
    topic.produce([2])
    released = threading.Event()

    with calling_back(db, topic, lambda _: released.wait(2 * TIMEOUT)):
        db.has_committed(1)
    released.set()

    assert re.search("2 commit callbacks have not finished.*offset=0", caplog.text)


def test_async_callback_runs_without_a_database_and_its_message_has_the_grant():
    topic, seen = Topic(), []
    topic.produce([1])
    service = Service(topic.name, **topic.settings())

    @service.on(topic.name)
    async def note(order: Message[int]):
        async def callback():
            seen.append(pickle.loads(pickle.dumps(order)))

        tenure.after_commit(callback)

    with running(service):
        [order] = eventually(lambda: seen)
    assert (order.resource, order.attempt) == (f"{topic.name}/{order.topic_id}/0", 1)
    assert order.epoch > 0


@pytest.mark.parametrize("delay", [float("nan"), "5s", None])
def test_invalid_delay_is_refused(delay):
    with pytest.raises(ValueError, match="a number of seconds"):
        RetryAfter(delay)


@pytest.mark.parametrize("delay", [-5, timedelta(seconds=-5), float("-inf")])
def test_record_whose_delay_has_passed_is_due_at_once(delay):
    service = Service("billing")

    @service.on("orders")
    def bill(order: Message[int], tx: sqlite3.Connection):
        raise RetryAfter(delay)

    is_due = "SELECT due_ms / 1000 <= strftime('%s') + 1 FROM tenure_deferred"
    Drill().send("orders", 1).expect_deferred(1).expect(is_due, "1").run(service)


def test_letter_that_no_handler_selects_survives_its_retry(tmp_path):
    url = f"sqlite:{tmp_path}/billing.db"

    def release(kind):
        service = Service("billing", database_url=url)

        @service.on("orders", when_header={"type": kind})
        def bill(order: Message[int], tx: sqlite3.Connection):
            raise Reject("invalid")

        return service

    Drill(url).send("orders", 1, headers={"type": b"order"}).run(release("order"))
    service = release("order.v2")
    [error] = service.retry_dead_letters().failed.values()
    assert 'header "type" is "order"' in error
    assert len(service.dead_letters()) == 1


def test_role_that_cannot_create_the_deferred_tables_starts_with_a_warning(db, caplog):
    topic = Topic()

    def consume(count):
        service = Service(topic.name, **topic.settings(database_url=db.url))

        @service.on(topic.name)
        def handle(_, tx: psycopg.Connection):
            pass

        topic.produce([count])
        with running(service):
            db.has_committed(count)

    consume(1)
    with psycopg.connect(db.admin_url) as admin:
        admin.execute("DROP TABLE tenure_deferred, tenure_retried")
        admin.execute(f"REVOKE CREATE ON SCHEMA public FROM PUBLIC, {db.connection.info.user}")

    consume(2)
    for table in "tenure_deferred", "tenure_retried":
        assert f"can neither use nor create the table {table}" in caplog.text
