"""The option `parallel_keys`, and the exception `Pause`."""

import asyncio
import json
import logging
import sqlite3
import threading
import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import psycopg
import pytest
from tenure import Error, Message, Pause, Reject, Service
from tenure.testing import Drill

from stacks import ALL, BILLS, PSYCOPG, Stack, consuming, resolve
from world import TIMEOUT, Database, Topic, eventually, running

# More than the threads of asyncio's executor, and than the default number of connections.
WIDE = 40


def orders(customers: str | list[str]) -> list[dict[str, Any]]:
    return [{"customer": each, "id": index} for index, each in enumerate(customers)]


def barrier(count: int, is_async: bool) -> Callable[[], object]:
    """Returns a function that only `count` concurrent calls pass. Its result needs `resolve`."""
    if not is_async:
        return threading.Barrier(count, timeout=TIMEOUT).wait

    together = asyncio.Barrier(count)
    return lambda: asyncio.wait_for(together.wait(), TIMEOUT)


def ignore(order: Message[int]) -> None:
    pass


@pytest.mark.parametrize("option", ["parallel_keys", "concurrency"])
@pytest.mark.parametrize(
    ("count", "error"), [(0, ValueError), (10_001, ValueError), (True, TypeError), ("8", TypeError)]
)
def test_invalid_count_is_refused(option: str, count: object, error: type[Exception]) -> None:
    with pytest.raises(error, match=f"{option} must be"):
        Service("billing").on("orders", before=ignore, **{option: count})(ignore)


def test_concurrency_without_a_step_names_parallel_keys() -> None:
    def ignore_all(orders: list[Message[int]]) -> None:
        pass

    with pytest.raises(TypeError, match="parallel_keys=16"):
        Service("billing").on("orders", concurrency=16)(ignore)
    with pytest.raises(TypeError, match="only to a `before` step"):
        Service("billing").on_batch("orders", concurrency=16)(ignore_all)


@pytest.mark.parametrize("delay", [float("nan"), "5s", None])
def test_invalid_pause_is_refused(delay: Any) -> None:
    with pytest.raises(ValueError, match="a number of seconds"):
        Pause(delay)


@pytest.mark.parametrize(
    ("options", "reason"), [({"batches": True}, "batch"), ({"shares": True}, "shar")]
)
def test_start_refuses_shared_transactions(
    db: Database, options: dict[str, bool], reason: str
) -> None:
    async def bill(order: object, tx: object) -> None:
        pass

    topic = Topic()
    settings = topic.settings(parallel_keys=4, **options)
    with pytest.raises(Error, match=reason):
        PSYCOPG.service(bill, db.url, topic.name, **settings).run()


def test_start_refuses_sqlite() -> None:
    topic = Topic()
    service = Service(topic.name, **topic.settings(database_url="sqlite::memory:"))

    @service.on(topic.name, parallel_keys=4)
    def bill(order: Message[int], tx: sqlite3.Connection) -> None:
        pass

    with pytest.raises(Error, match="SQLite"):
        service.run()


@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
def test_all_calls_run_at_once_and_each_key_in_order(is_async: bool) -> None:
    topic = Topic()
    topic.produce(orders([f"c{index}" for index in range(WIDE) for _ in range(3)]))
    wait = barrier(WIDE, is_async)
    seen: dict[bytes | None, list[int]] = {}

    def deliver(order: Message[dict]) -> None:
        wait()
        seen.setdefault(order.key, []).append(order.offset)

    async def deliver_async(order: Message[dict]) -> None:
        await resolve(wait())
        seen.setdefault(order.key, []).append(order.offset)

    service = Service(topic.name, **topic.settings())
    service.on(topic.name, parallel_keys=WIDE)(deliver_async if is_async else deliver)
    with running(service):
        eventually(lambda: sum(map(len, list(seen.values()))) >= 3 * WIDE)

    assert sorted(seen.values()) == [[at, at + 1, at + 2] for at in range(0, 3 * WIDE, 3)]


@pytest.mark.parametrize("stack", ALL, ids=repr)
def test_calls_have_their_own_transactions_and_a_pause_holds_one_key(
    db: Database, stack: Stack
) -> None:
    topic = Topic()
    topic.produce(orders("abcabc"))
    wait = barrier(3, stack.is_async)
    is_up = threading.Event()
    attempts: list[int] = []

    async def bill(order: Message[dict], tx: object) -> None:
        await stack.sql(tx, f"INSERT INTO bills VALUES ({order.offset})")
        if order.offset < 3 and not attempts:
            await resolve(wait())

        if order.offset == 0 and not is_up.is_set():
            attempts.append(order.attempt)
            raise Pause(0.05, "the customer is down")

    def check() -> None:
        eventually(lambda: len(attempts) >= 3)
        eventually(lambda: db.column(BILLS), lambda found: found == [1, 2, 4, 5])
        assert db.value("SELECT sum(next_offset) FROM tenure_fence") == 0

        is_up.set()
        db.has_committed(6)

    async def consume() -> None:
        async with stack.database(db) as database:
            # The smallest pool has four connections, of which the service keeps one.
            settings = topic.settings(parallel_keys=3, connections_max=4)
            async with consuming(stack.service(bill, database, topic.name, **settings)):
                await asyncio.to_thread(check)

    asyncio.run(consume())
    assert db.column(BILLS) == [0, 1, 2, 3, 4, 5]
    assert set(attempts) == {1}


@pytest.mark.parametrize("place", ["decoder", "step", "handler", "group"])
def test_paused_record_comes_again_in_order_and_is_no_failure(
    place: str, caplog: pytest.LogCaptureFixture
) -> None:
    topic = Topic()
    topic.produce(orders("aaa"))
    paused_at: list[float] = []
    handled: list[tuple[int, int, float]] = []

    def pause_once(caller: str, order: dict[str, Any]) -> dict[str, Any]:
        if caller != place or order["id"] != 1 or paused_at:
            return order

        paused_at.append(time.monotonic())
        pause = Pause(timedelta(seconds=1), "the endpoint is down")
        # A group stands for the member that gives up least.
        raise ExceptionGroup("tasks", [Reject("invalid"), pause]) if place == "group" else pause

    service = Service(topic.name, **topic.settings())

    @service.on(
        topic.name,
        decoder=lambda payload: pause_once("decoder", json.loads(payload)),
        before=lambda order: pause_once("step", order.value),
    )
    def deliver(order: Message[dict, dict]) -> None:
        pause_once("handler", order.value)
        pause_once("group", order.value)
        handled.append((order.offset, order.attempt, time.monotonic()))

    with running(service):
        eventually(lambda: len(handled) >= 3)

    assert [each[:2] for each in handled] == [(0, 1), (1, 1), (2, 1)]
    assert handled[1][2] - paused_at[0] >= 1
    assert not [each for each in caplog.records if each.levelno >= logging.ERROR]


def test_drill_runs_keys_concurrently(db: Database) -> None:
    active: set[bytes | None] = set()
    widths: list[int] = []
    service = Service("billing")
    service.schema("CREATE TABLE bills (id int)")

    @service.on("orders", parallel_keys=4)
    def bill(order: Message[int], tx: psycopg.Connection) -> None:
        active.add(order.key)
        time.sleep(0.5)
        widths.append(len(active))
        active.discard(order.key)
        tx.execute("INSERT INTO bills VALUES (%s)", [order.value])

    drill = Drill(db.url).send("orders", 1, key="a").send("orders", 2, key="b")
    drill.expect(BILLS, "1\n2").run(service)
    assert max(widths) == 2
