"""Running services on the secured Kafka and PostgreSQL."""

import asyncio
import re
import signal
import sqlite3
import threading
from http.client import HTTPConnection
from pathlib import Path

import pytest
import tenure
from confluent_kafka import Consumer, TopicPartition

from world import TIMEOUT, Topic, eventually, free_address, request

# A shared transaction would interrupt a stalled handler on its own.
IMPATIENT = {"TENURE_SHUTDOWN_TIMEOUT": "2s", "TENURE_SHARED_TRANSACTIONS": "off"}


@pytest.fixture
def start(db, spawn):
    def start(handler, topic, **variables):
        process = spawn("bills.py", handler, **topic.variables(db) | variables)
        process.prints("startup checks passed")
        return process

    return start


def audit(db, numbers):
    db.has_committed(numbers.stop)
    assert db.sql("SELECT number FROM bills ORDER BY 1") == [(number,) for number in numbers]
    assert db.sql("SELECT * FROM tenure_dead_letter") == []


def evict_owner(db, topic):
    topic.operate(f"evict @ {db.value('SELECT holder FROM tenure_fence')}")


def get(address, path):
    connection = HTTPConnection(address)
    connection.request("GET", path)
    return connection.getresponse().read().decode()


def test_partitions_share_a_transaction_and_probes_respond(db, start):
    topic, address = Topic(4), free_address()
    member = start("store_batch", topic, TENURE_HTTP_LISTEN=address, TENURE_BATCH_WAIT="1s")
    for end in 4, 8, 12:
        topic.produce(range(end - 4, end))
        audit(db, range(end))

    assert re.search("partitions: [234]", member.output())
    assert get(address, "/ready") == "ready\n"
    eventually(lambda: "tenure_consumer_" in get(address, "/metrics"))

    member.send_signal(signal.SIGINT)
    assert member.wait(TIMEOUT) == 0


def test_exception_reaches_the_operator_and_is_retried(db, start):
    topic = Topic()
    topic.produce(range(3))
    start("fail", topic).prints('raise ValueError("no such customer")')
    topic.why_shows("ValueError at ")

    Path("disarmed").touch()
    audit(db, range(3))


def test_kafka_group_is_taken_over_at_its_offsets(db, start):
    topic = Topic()
    topic.produce(range(5))
    plain = Consumer(topic.client | {"group.id": topic.name})
    plain.commit(offsets=[TopicPartition(topic.name, 0, 3)], asynchronous=False)
    plain.close()

    start("store", topic, TENURE_SUCCEEDS=topic.name, TENURE_SETTLING_PERIOD="1s")
    audit(db, range(3, 5))


def test_sqlite_service_resumes_after_a_restart(start):
    topic, file = Topic(2), sqlite3.connect("bills.db")
    for end in 4, 8:
        topic.produce(range(end - 4, end))
        member = start("store_in_sqlite", topic, DATABASE_URL="sqlite:bills.db")
        expected = [(number,) for number in range(end)]
        eventually(lambda: sorted(file.execute("SELECT * FROM bills")), expected.__eq__)
        member.stop()


def test_cancelled_service_stores_its_offsets_at_the_coordinator():
    topic, seen, together = Topic(), [], threading.Barrier(3, timeout=TIMEOUT)
    service = tenure.Service(
        topic.name,
        kafka_config=Path(topic.config),
        coordinators=[request("coordinator")],
        batch_wait="1s",
    )

    @service.on(topic.name, before=lambda _: together.wait(), concurrency=3)
    async def remember(message: tenure.Message[int]):
        seen.append(message.value)

    async def consume(count):
        task = asyncio.create_task(service.run_async())
        await asyncio.to_thread(eventually, lambda: len(seen) >= count or task.done())
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    for end in 3, 6:
        topic.produce(range(end - 3, end))
        asyncio.run(consume(end))
        assert seen == list(range(end))
    eventually(
        lambda: not any(thread.name.startswith("tenure") for thread in threading.enumerate())
    )


def test_group_is_fenced_while_stalled_handlers_hold_the_whole_pool(db, start):
    topic = Topic(3)
    member = start("stall", topic, POOL_SIZE="2", **IMPATIENT)
    topic.produce(range(3))
    member.prints("handler blocks")
    epoch = db.value("SELECT max(epoch) FROM tenure_fence")

    topic.operate("fence @ --wait")
    assert db.value("SELECT min(epoch) FROM tenure_fence") > epoch
    member.stop()


@pytest.mark.parametrize(
    ("handler", "sign"), [("stall", "is still running"), ("stall_async", "handler cancelled")]
)
def test_stalled_handler_is_replaced_and_does_not_prevent_exit(db, start, handler, sign):
    topic = Topic()
    member = start(handler, topic, TENURE_CONNECTIONS_MAX="2", **IMPATIENT)
    topic.produce(range(3))
    member.prints("handler blocks")

    Path("disarmed").touch()
    evict_owner(db, topic)
    audit(db, range(3))
    member.prints(sign)

    Path("disarmed").unlink()
    topic.produce([3])
    member.prints("handler blocks", 2)
    member.stop()
    member.prints("shutdown timed out")
    audit(db, range(3))


def test_handler_gets_no_further_message_after_its_partition_is_lost(db, start):
    topic = Topic()
    topic.produce(range(2))
    member = start("outlive_transaction", topic, **IMPATIENT)
    eventually(Path("disarmed").exists)
    evict_owner(db, topic)
    db.has_committed(2)
    member.prints("is still running")

    Path("continue").touch()
    member.prints("thread ended")
    assert member.output().count("handling 1") == 1


def test_handler_that_holds_the_gil_keeps_its_lease_and_is_no_outage(db, start):
    topic = Topic()
    member = start("hold_gil", topic)
    db.has_committed(0)
    epoch = db.value("SELECT epoch FROM tenure_fence")

    topic.produce(range(3))
    audit(db, range(3))
    assert db.value("SELECT epoch FROM tenure_fence") == epoch
    assert member.output().count("handling 0") == 1
    assert not re.search("no response|stopped responding", member.output())


def test_forked_child_inherits_no_signal_handler_service_or_transaction(db, start):
    topic = Topic()
    topic.produce([0])
    member = start("fork", topic)

    member.prints("child ended with -15")
    member.prints("cannot be used after fork()", 2)
    member.prints("a forked child must not return")
    audit(db, range(1))
    member.stop()


def test_confluent_kafka_uses_tls_in_the_same_process(db, start):
    topic = Topic()
    topic.produce(range(2))
    member = start("use_confluent_kafka", topic)
    audit(db, range(2))
    member.stop()
