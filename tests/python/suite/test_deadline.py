"""A slow or hung call is reported as what it is."""

import re
import threading

import psycopg
import pytest
import tenure
from psycopg_pool import ConnectionPool

from world import TIMEOUT, Topic, eventually, running

SHORT_DEADLINE = {"TENURE_CALL_DEADLINE": "1s", "TENURE_SHUTDOWN_TIMEOUT": "2s"}


def lost_callbacks(service, group):
    series = rf'tenure_consumer_lost_callbacks_total{{group="{group}"}} (\d+)'
    return re.findall(series, service.metrics())


def test_process_exits_when_all_its_threads_are_lost(db, spawn):
    topic = Topic()
    topic.produce([0])
    variables = topic.variables(db) | SHORT_DEADLINE | {"TENURE_CONNECTIONS_MAX": "2"}

    member = spawn("bills.py", "stall", **variables)

    assert member.wait(TIMEOUT) == 1
    assert re.search("all .*threads", member.output())


def test_process_exits_when_a_handler_blocks_its_event_loop(db, spawn):
    topic = Topic()
    topic.produce([0])

    member = spawn("bills.py", "block_loop", **topic.variables(db) | SHORT_DEADLINE)

    assert member.wait(TIMEOUT) == 1
    assert "blocked for longer than TENURE_CALL_DEADLINE" in member.output()


def test_exhausted_pool_is_not_reported_as_an_outage(db):
    topic = Topic()
    with ConnectionPool(db.url, min_size=4, timeout=1) as pool:
        service = tenure.Service(topic.name, **topic.settings(database=pool))

        @service.on(topic.name)
        def handle(_, tx: psycopg.Connection):
            tx.execute("SELECT 1")

        with running(service):
            db.has_committed(0)
            taken = [pool.getconn() for _ in range(3)]
            topic.produce([0])
            topic.why_shows("all connections of the application's pool are in use")

            for connection in taken:
                pool.putconn(connection)
            db.has_committed(1)


def test_half_of_the_pool_remains_for_the_application(db):
    topic, running_calls, released = Topic(8), [], threading.Event()
    topic.produce(range(8))
    with ConnectionPool(db.url, min_size=8) as pool:
        service = tenure.Service(topic.name, **topic.settings(database=pool, one_at_a_time=False))

        @service.on(topic.name)
        def handle(message, tx: psycopg.Connection):
            running_calls.append(message.value)
            released.wait(TIMEOUT)

        with running(service):
            db.reaches("SELECT count(*) FROM tenure_fence", 8)
            eventually(lambda: len(running_calls) >= 2)
            taken = [pool.getconn(TIMEOUT / 2) for _ in range(4)]
            assert len(running_calls) <= 3

            released.set()
            for connection in taken:
                pool.putconn(connection)
            db.has_committed(8)


@pytest.mark.parametrize("shares", [False, True])
def test_failed_callback_is_counted_and_reported(db, shares):
    topic = Topic()
    topic.produce(range(2))
    service = tenure.Service(topic.name, **topic.settings(database_url=db.url))

    @service.on(topic.name, share_transactions=shares)
    def handle(_, tx: psycopg.Connection):
        tenure.after_commit(lambda: 1 / 0)
        tenure.after_commit(lambda: None)

    with running(service):
        eventually(lambda: lost_callbacks(service, topic.name), ["2"].__eq__)
        topic.why_shows("commit callbacks have failed or were dropped")
