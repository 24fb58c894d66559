"""The steps that Django and SQLAlchemy run themselves, and libraries that replace threads."""

import asyncio
import subprocess
import sys
import threading
from contextlib import suppress

import psycopg
import pytest
import tenure
from django.db import InterfaceError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from sqlalchemy import event, insert, text
from sqlalchemy.ext.asyncio import async_scoped_session
from sqlalchemy.orm import scoped_session
from tenure import Reject
from tenure.testing import Drill

import stacks
import test_django as on_django
from stacks import BILLS, SCHEMA, Bill, consuming, resolve
from test_deadline import lost_callbacks
from test_django import close_connections  # noqa: F401
from test_drivers import drill
from test_ports import Site, alchemy_url, service_of
from world import TIMEOUT, Topic, eventually, running

SYNC, ASYNC = stacks.SESSIONS[0], stacks.SESSIONS[3]
IN_TENANT = {"schema_translate_map": {None: "acme"}}
REMEDY = "the fence begins the transaction before the handler"


# Django


def consume_and_lose_one_callback(db, body, count):
    topic = Topic()
    topic.produce(range(count))
    service = on_django.service_of(body, topic.name, **topic.settings())

    with running(service):
        db.has_committed(count)
        eventually(lambda: lost_callbacks(service, topic.name), ["1"].__eq__)


def test_robust_callback_that_fails_is_counted_and_the_next_one_runs(db, caplog):
    on_django.configure(default=on_django.postgres(db.url))
    calls = []

    def body(order):
        transaction.on_commit(lambda: 1 / order.value, robust=True)
        transaction.on_commit(lambda: calls.append(order.value))

    consume_and_lose_one_callback(db, body, 2)
    assert calls == [0, 1]
    assert "commit callbacks of this record have failed" in caplog.text


def test_callbacks_of_a_commit_with_an_unknown_outcome_never_run(db, monkeypatch, caplog):
    on_django.configure(default=on_django.postgres(db.url))
    commit, calls = BaseDatabaseWrapper._commit, []

    def lose_response(database):
        commit(database)
        if vars(database).pop("loses_response", False):
            raise InterfaceError("the connection is lost")

    def body(order):
        on_django.Bill.objects.create(id=order.value)
        transaction.on_commit(lambda: calls.append(order.value))
        transaction.get_connection().loses_response = order.value == 1

    monkeypatch.setattr(BaseDatabaseWrapper, "_commit", lose_response)
    consume_and_lose_one_callback(db, body, 3)
    assert (db.column(BILLS), calls) == ([0, 1, 2], [0, 2])
    assert "the response to their commit was lost" in caplog.text


def test_error_at_the_end_of_atomic_is_logged_and_repeats_nothing(db, monkeypatch, caplog):
    on_django.configure(default=on_django.postgres(db.url))
    leave, calls = transaction.Atomic.__exit__, []

    def leave_and_fail(*arguments):
        leave(*arguments)
        if vars(transaction.get_connection()).pop("fails", False):
            calls.append("left")
            raise KeyError("cache")

    def body(_):
        calls.append("handled")
        tenure.after_commit(lambda: calls.append("tenure"))
        transaction.on_commit(lambda: calls.append("django"))
        transaction.on_commit(lambda: 1 / 0)
        transaction.get_connection().fails = True

    monkeypatch.setattr(transaction.Atomic, "__exit__", leave_and_fail)
    on_django.consume(db, body, 2)
    assert calls == ["handled", "django", "tenure", "left"] * 2
    for error in "ZeroDivisionError", "KeyError":
        assert caplog.text.count(f"a commit callback failed, and is not retried: {error}") == 1


def test_wrapper_of_atomic_that_rolls_back_fails_the_attempt(db, monkeypatch):
    on_django.configure(default=on_django.postgres(db.url))
    leave = transaction.Atomic.__exit__

    def veto(*arguments):
        if vars(transaction.get_connection()).pop("is_vetoed", False):
            transaction.set_rollback(True)
        leave(*arguments)

    def body(_):
        on_django.Bill.objects.create(id=1)
        transaction.get_connection().is_vetoed = True

    monkeypatch.setattr(transaction.Atomic, "__exit__", veto)
    with pytest.raises(AssertionError, match="rolled back instead of committing"):
        Drill("default").send("orders", 1).run(on_django.service_of(body))
    assert db.column(BILLS) == []


def test_partition_continues_past_a_django_callback_that_hangs(db, caplog):
    on_django.configure(default=on_django.postgres(db.url, pool={"min_size": 2, "max_size": 2}))
    released, calls = threading.Event(), []

    def body(order):
        if order.value == 0:
            transaction.on_commit(lambda: released.wait(TIMEOUT))
        transaction.on_commit(lambda: calls.append(order.value))

    on_django.consume(db, body, 2)
    released.set()
    eventually(lambda: calls == [1, 0])
    assert "a commit callback has run for 10s" in caplog.text


# SQLAlchemy


@pytest.fixture
def tenant(db):
    """Creates the schema `acme`, and returns a query of the bills in it and in `public`."""
    with psycopg.connect(db.admin_url) as admin:
        admin.execute(f"CREATE SCHEMA acme AUTHORIZATION {db.connection.info.user}")
    db.sql(f"{SCHEMA}; CREATE TABLE acme.bills (id int)")
    return "SELECT 'acme', id FROM acme.bills UNION ALL SELECT 'public', id FROM bills ORDER BY 2"


@pytest.mark.parametrize(
    ("stack", "scope"),
    [
        (SYNC, scoped_session),
        (ASYNC, lambda sessions: sessions),
        (ASYNC, lambda sessions: async_scoped_session(sessions, asyncio.current_task)),
    ],
    ids=["scoped", "async", "async-scoped"],
)
def test_session_connects_at_its_first_use(db, tenant, stack, scope):
    async def body(order, tx):
        await resolve(tx.connection(execution_options=IN_TENANT))
        tx.add(Bill(id=order.value))

    async def main():
        async with stack.database(db) as sessions:
            checked = Drill(scope(sessions)).send("orders", 1).expect(tenant, "acme|1")
            await checked.run_async(stack.service(body))

    asyncio.run(main())


def test_flask_session_connects_at_its_first_use(db, tenant):
    site = Site(alchemy_url(db))

    def body(order, _):
        site.db.session.connection(execution_options=IN_TENANT)
        site.db.session.add(site.Bill(id=order.value))

    Drill(site.db).send("orders", 1).expect(tenant, "acme|1").run(service_of(body, site.db))


def test_listener_reads_an_object_of_another_schema_after_the_commit_of_the_handler(db, tenant):
    published = []

    def listen(sessions):
        event.listen(sessions, "after_commit", lambda tx: published.append(tx.info["bill"].id))

    async def body(order, tx):
        tx.connection(execution_options=IN_TENANT)
        tx.add(tx.info.setdefault("bill", Bill(id=order.value)))
        tx.commit()

    drill(db, SYNC, body, expect={tenant: "acme|1"}, prepare=listen)
    assert published == [1]


def test_options_of_a_connection_do_not_reach_the_next_message(db, tenant):
    topic = Topic()
    topic.produce(range(4))

    async def body(order, tx):
        if order.value % 2 == 0:
            tx.execution_options(**IN_TENANT)
        tx.execute(insert(Bill).values(id=order.value))

    async def main():
        settings = topic.settings(batch_wait="500ms", shares=True)
        async with consuming(stacks.CORE.service(body, db.url, topic.name, **settings)):
            await asyncio.to_thread(db.has_committed, 4)

    asyncio.run(main())
    assert db.sql(tenant) == [("acme", 0), ("public", 1), ("acme", 2), ("public", 3)]


def test_first_use_that_names_the_engine_is_fenced(db):
    async def body(order, tx):
        tx.execute(insert(Bill).values(id=order.value), bind_arguments={"bind": tx.bind.engine})

    assert drill(db, SYNC, body, expect={BILLS: "1"}).unfenced_writes == []


@pytest.mark.parametrize("stack", [SYNC, ASYNC], ids=repr)
def test_rollback_before_the_session_has_connected_fails_the_attempt(db, stack):
    async def body(_, tx):
        tx.add(Bill(id=1))
        await resolve(tx.rollback())
        tx.add(Bill(id=2))

    with pytest.raises(AssertionError, match="must not end its transaction"):
        drill(db, stack, body)
    assert db.column(BILLS) == []


@pytest.mark.parametrize(
    ("stack", "options", "reaction"),
    [
        (SYNC, {"isolation_level": "SERIALIZABLE"}, None),
        (SYNC, {"postgresql_readonly": True}, Reject("any error")),
        (ASYNC, {"isolation_level": "AUTOCOMMIT"}, None),
    ],
    ids=["level", "rejected", "autocommit"],
)
def test_option_that_cannot_apply_fails_the_attempt_even_if_caught(db, stack, options, reaction):
    async def body(_, tx):
        with suppress(Exception):
            await resolve(tx.connection(execution_options=options))
        tx.add(Bill(id=1))
        if reaction:
            raise reaction

    with pytest.raises(AssertionError, match=f"cannot apply {next(iter(options))}=.*{REMEDY}"):
        drill(db, stack, body)
    assert db.column(BILLS) == db.sql("SELECT * FROM tenure_dead_letter") == []


@pytest.mark.parametrize("stack", stacks.SESSIONS, ids=repr)
def test_options_that_the_transaction_has_already_are_accepted(db, stack):
    async def body(_, tx):
        options = {"isolation_level": "repeatable_read", "postgresql_readonly": False}
        await resolve(tx.connection(execution_options=options))
        tx.add(Bill(id=1))

    drill(db, stack, body, expect={BILLS: "1"}, isolation="REPEATABLE READ")


def test_statement_that_sets_the_isolation_level_fails_with_the_remedy(db):
    async def body(_, tx):
        tx.execute(text("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"))

    with pytest.raises(AssertionError, match=rf"\(25001\); {REMEDY}"):
        drill(db, SYNC, body)


# gevent and eventlet

PATCHED = """
{patch}
import sqlite3, tenure, tenure.testing

service = tenure.Service("billing")

@service.on("orders")
def handler(order: tenure.Message[bytes], tx: sqlite3.Connection): ...

try:
    print("committed", tenure.testing.Drill().send("orders", b"1").run(service).committed)
except tenure.Error as error:
    print(error)
"""


@pytest.mark.parametrize(
    ("patch", "result"),
    [
        ("from gevent import monkey; monkey.patch_all()", "does not call patch_all()"),
        ("import eventlet; eventlet.monkey_patch()", "does not call monkey_patch()"),
        ("from gevent import monkey; monkey.patch_all(thread=False)", "committed 1"),
    ],
    ids=["gevent", "eventlet", "gevent-without-threads"],
)
def test_green_threads_are_refused_at_startup(patch, result):
    command = [sys.executable, "-c", PATCHED.format(patch=patch)]
    assert result in subprocess.check_output(command, text=True, timeout=TIMEOUT)
