"""Handlers on each driver, through the drill."""

import asyncio
import pickle
import sqlite3
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pydantic
import pytest
import sqlalchemy
import tenure
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import (
    AsyncConnection,
    AsyncSession,
    async_sessionmaker,
    create_async_engine,
)
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker
from tenure import Message, Reject, Service
from tenure.testing import Drill

from world import LONG_PAUSES, Topic, eventually, request

BILLS = "SELECT cents FROM bills ORDER BY 1"
INSERT = "INSERT INTO bills VALUES (1)"


class Base(DeclarativeBase):
    pass


class Bill(Base):
    __tablename__ = "bills"
    cents: Mapped[int] = mapped_column(primary_key=True)


@dataclass
class Order:
    cents: int


class OrderModel(pydantic.BaseModel):
    cents: int


def service_of(handler, options=None, topic="orders", **settings):
    service = Service("billing", **LONG_PAUSES | settings)
    service.schema("CREATE TABLE IF NOT EXISTS bills (cents bigint CHECK (cents < 100)) -- a; b")
    service.on(topic, **options or {})(handler)
    return service


def drill(database, *values):
    drill = Drill(database)
    for value in values:
        drill.send("orders", value)
    return drill


def alchemy_url(db):
    return db.url.replace("postgres:", "postgresql+psycopg:")


def validate(message):
    if message.value < 0:
        raise Reject("it's 100% negative")


def on_sqlite(message: Message[int], tx: sqlite3.Connection):
    tx.row_factory = lambda *_: None
    tx.execute("INSERT INTO bills VALUES (?)", [message.value])
    validate(message)


def on_psycopg(message: Message[int], tx: psycopg.Connection[tuple]):
    tx.execute("INSERT INTO bills VALUES (%s)", [message.value])
    validate(message)


async def on_async_psycopg(message: "Message[int]", tx: "psycopg.AsyncConnection"):
    await tx.execute("INSERT INTO bills VALUES (%s)", [message.value])
    validate(message)


def on_session(message: Message[int], tx: Session):
    tx.add(Bill(cents=message.value))
    validate(message)


async def on_async_session(message: Message[int], tx: AsyncSession):
    tx.add(Bill(cents=message.value))
    await tx.commit()
    validate(message)


def on_core(message: Message[int], tx: sqlalchemy.Connection):
    tx.execute(sqlalchemy.insert(Bill), {"cents": message.value})
    validate(message)


async def on_async_core(message: Message[int], tx: AsyncConnection):
    await tx.execute(sqlalchemy.insert(Bill), {"cents": message.value})
    validate(message)


async def check_exactly_once(handler, database):
    report = await drill(database, 1, -2, 3).expect(BILLS, "1\n3").run_async(service_of(handler))

    assert [letter.reason for letter in report.dead_letters] == ["it's 100% negative"]
    assert "late writes refused: 3" in report.summary


@pytest.mark.parametrize(
    "handler",
    [on_sqlite, on_psycopg, on_async_psycopg, on_session, on_async_session, on_core, on_async_core],
)
def test_each_driver_applies_records_once_and_rolls_back_a_rejected_one(db, handler):
    asyncio.run(check_exactly_once(handler, "sqlite::memory:" if handler is on_sqlite else db.url))


def test_nothing_is_prepared_behind_a_pooler(db):
    def handler(message: Message[int], tx: psycopg.Connection):
        assert tx.prepare_threshold is None
        on_psycopg(message, tx)

    asyncio.run(check_exactly_once(handler, db.pooler_url))


def test_pool_is_used_at_its_isolation_level_and_returned_unchanged(db):
    def handler(message: Message[int], tx: psycopg.Connection):
        isolation = tx.execute("SHOW transaction_isolation").fetchone()
        assert isolation == {"transaction_isolation": "serializable"}
        on_psycopg(message, tx)

    def configure(connection):
        connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE

    options = {"autocommit": True, "row_factory": dict_row}
    with ConnectionPool(db.url, min_size=3, kwargs=options, configure=configure) as pool:
        asyncio.run(check_exactly_once(handler, pool))
        assert all(connection.autocommit for connection in [pool.getconn() for _ in range(3)])


def test_autocommit_engine_is_fenced(db):
    engine = create_engine(alchemy_url(db), isolation_level="AUTOCOMMIT")
    asyncio.run(check_exactly_once(on_session, sessionmaker(engine)))
    assert engine.pool.checkedout() == 0


def test_async_pool_and_engine_work_in_the_applications_loop(db):
    async def main():
        async with AsyncConnectionPool(db.url, open=False) as pool:
            await check_exactly_once(on_async_psycopg, pool)

        db.sql("TRUNCATE bills")
        engine = create_async_engine(alchemy_url(db))
        await check_exactly_once(on_async_session, async_sessionmaker(engine))
        assert engine.pool.checkedout() == 0

    asyncio.run(main())


def test_savepoint_undoes_part_of_a_handler(db):
    def handler(message: Message[int], tx: psycopg.Connection):
        with suppress(psycopg.IntegrityError), tx.transaction():
            tx.execute(INSERT)
            tx.execute("INSERT INTO bills VALUES (100)")
        with tx.transaction():
            on_psycopg(message, tx)

    asyncio.run(check_exactly_once(handler, db.url))


def commits_as_text(_, tx: psycopg.Connection):
    tx.execute(INSERT)
    tx.execute("COMMIT")


def restarts_transaction(_, tx: psycopg.Connection):
    tx.rollback()
    tx.execute(INSERT)
    tx.commit()


def rolls_back_as_text(_, tx: psycopg.Connection):
    tx.execute("ROLLBACK")
    tx.execute(INSERT)


def swallows_error(_, tx: psycopg.Connection):
    tx.execute(INSERT)
    with suppress(psycopg.Error):
        tx.execute("SELECT 1 / 0")


def rolls_back_before_flush(_, tx: Session):
    tx.add(Bill(cents=1))
    tx.rollback()


def restarts_session(_, tx: Session):
    tx.rollback()
    tx.execute(text(INSERT))
    tx.commit()


def rejects_an_outage(_, tx: psycopg.Connection):
    try:
        tx.execute("SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)")
    except Exception:
        raise Reject("any error") from None


def closes_session(_, tx: Session):
    with tx:
        tx.add(Bill(cents=1))


def leaves_no_transaction(_, tx: psycopg.Connection):
    tx.execute("ROLLBACK")


async def rejects_a_grouped_outage(_, tx: psycopg.AsyncConnection):
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(tx.execute("SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)"))
    except Exception:
        raise Reject("any error") from None


def exits(_, tx: psycopg.Connection):
    raise SystemExit("bad \udc80 text")


def yields(_, tx: psycopg.Connection):
    yield tx.execute(INSERT)


@pytest.mark.parametrize(
    ("handler", "error"),
    [
        (commits_as_text, "a handler must not send COMMIT"),
        (restarts_transaction, "a handler must not end its transaction"),
        (rolls_back_as_text, "a handler must not end its transaction"),
        (swallows_error, "the handler ignored the error"),
        (rolls_back_before_flush, "a handler must not end its transaction"),
        (restarts_session, "a handler must not end its transaction"),
        (rejects_an_outage, "57014"),
        (rejects_a_grouped_outage, "57014"),
        (closes_session, "permanently closed"),
        (leaves_no_transaction, "a handler must not end its transaction"),
        (exits, r"SystemExit at test_handlers\.py:\d+; details: bad"),
        (yields, "generator that never ran"),
    ],
)
def test_faulty_handler_commits_no_row_offset_or_dead_letter(db, handler, error):
    with pytest.raises(AssertionError, match=error):
        drill(db.url, 1).run(service_of(handler))

    assert db.sql(BILLS) == db.sql("SELECT * FROM tenure_dead_letter") == []
    assert db.value("SELECT next_offset FROM tenure_fence") == 0


def continue_after_rollback(tx):
    with suppress(sqlite3.IntegrityError):
        tx.execute("INSERT OR ROLLBACK INTO bills VALUES (100)")
    tx.execute(INSERT)


@pytest.mark.parametrize(
    "end", [sqlite3.Connection.commit, sqlite3.Connection.rollback, continue_after_rollback]
)
def test_sqlite_handler_cannot_end_its_transaction(tmp_path, end):
    def handler(_, tx: sqlite3.Connection):
        tx.execute(INSERT)
        end(tx)

    with pytest.raises(AssertionError, match="must not end its transaction"):
        drill(f"sqlite:{tmp_path}/db", 1).run(service_of(handler))
    assert sqlite3.connect(tmp_path / "db").execute(BILLS).fetchall() == []


def test_sqlite_handler_that_changes_the_fence_commits_nothing(tmp_path: Path) -> None:
    def handler(_: Message[int], tx: sqlite3.Connection) -> None:
        tx.execute("INSERT INTO bills VALUES (1)")
        tx.execute("UPDATE tenure_fence SET sequence = sequence + 1")

    with pytest.raises(AssertionError, match="changed the fence row"):
        drill(f"sqlite:{tmp_path}/db", 1).run(service_of(handler))
    assert sqlite3.connect(tmp_path / "db").execute(BILLS).fetchall() == []


def test_idle_timeout_that_is_set_limits_a_handler_but_no_before_step(db):
    short_pauses = {"idle_in_transaction_timeout": "3s"}

    def slow(_, tx: psycopg.Connection):
        db.reaches(f"SELECT count(*) FROM pg_stat_activity WHERE pid = {tx.info.backend_pid}", 0)
        tx.execute(INSERT)

    with pytest.raises(AssertionError, match="raise TENURE_IDLE_IN_TRANSACTION_TIMEOUT"):
        drill(db.url, 1).run(service_of(slow, **short_pauses))

    pauses = iter([4])
    before = {"before": lambda _: time.sleep(next(pauses, 0))}
    service = service_of(on_psycopg, before, **short_pauses)
    drill(db.url, 1).expect(BILLS, "1").run(service)


@pytest.mark.parametrize("handler", [on_psycopg, on_async_session])
def test_exception_keeps_its_traceback_and_sqlstate(db, caplog, handler):
    with pytest.raises(AssertionError, match=r" at \w+\.py:\d+ \(23514\)") as failed:
        drill(db.url, 100).run(service_of(handler))

    assert "CheckViolation" in str(failed.value)
    assert f"in {handler.__name__}\n" in caplog.text
    assert "at orders/0, offset 0" in caplog.text


@pytest.mark.parametrize("body", [Order, OrderModel])
def test_body_is_validated_and_before_result_is_passed(body, caplog):
    async def double(message):
        return message.value.cents * 2

    def handler(message: Message[body, int], tx: sqlite3.Connection):
        assert (message.value, message.key, message.headers) == (body(cents=2), b"k", [("h", b"v")])
        tx.execute("INSERT INTO bills VALUES (?)", [message.before])

    records = drill("sqlite::memory:", {"cents": "many"}, b"\xff", None)
    records.send("orders", body(cents=2), key="k", headers={"h": b"v"})
    report = records.expect(BILLS, "4").run(service_of(handler, {"before": double}))

    reasons = ["cents: Input should be a valid integer", "Invalid JSON", "tombstone"]
    for letter, reason in zip(report.dead_letters, reasons, strict=True):
        assert reason in letter.reason
    assert caplog.text.count("record became a dead letter") == 3


def test_decoder_error_is_neither_a_dead_letter_nor_the_end_of_the_batch():
    service = service_of(on_sqlite, {"decoder": lambda _: next(iter([]))})
    with pytest.raises(AssertionError, match="StopIteration"):
        drill("sqlite::memory:", 1).run(service)


def test_rejection_in_an_exception_group_makes_a_dead_letter():
    def before(_):
        raise ExceptionGroup("tasks", [Reject("invalid")])

    report = drill("sqlite::memory:", 1).run(service_of(on_sqlite, {"before": before}))
    assert [letter.reason for letter in report.dead_letters] == ["invalid"]


def test_drill_detects_state_outside_the_transaction():
    seen = set()

    def handler(message: Message[int], tx: sqlite3.Connection):
        if message.idempotency_key not in seen:
            seen.add(message.idempotency_key)
            tx.execute(INSERT)

    with pytest.raises(AssertionError, match="outside its transaction"):
        drill("sqlite::memory:", 1).expect(BILLS, "1").run(service_of(handler))


def test_dead_letters_are_listed_and_retried(db):
    topic = Topic()
    topic.produce([-1, -2])
    topic.producer.produce(topic.name, "-3", "k", headers={"h": b"v"})
    servers = {"kafka_config": topic.config, "coordinators": request("coordinator")}
    service = service_of(on_psycopg, topic=topic.name, database_url=db.url, **servers)

    thread = threading.Thread(target=service.run, daemon=True)
    thread.start()
    db.has_committed(3)
    service.stop()
    eventually(lambda: not thread.is_alive())

    letters = service.dead_letters()
    last = pickle.loads(pickle.dumps(letters[2].message))
    assert last.idempotency_key == letters[2].id
    assert (last.payload, last.key, last.header("h"), last.offset) == (b"-3", b"k", b"v", 2)
    assert list(service.retry_dead_letters().failed) == [letter.id for letter in letters]

    fixed = service_of(
        on_psycopg, {"decoder": lambda text: -int(text)}, topic.name, database_url=db.url
    )
    fixed.retry_dead_letter(letters[0].id)
    assert fixed.retry_dead_letters() == tenure.RetryReport(2, {})
    assert (db.sql(BILLS), fixed.dead_letters()) == ([(1,), (2,), (3,)], [])


def takes_value(order: Order): ...
def takes_too_much(message, tx: Session, more): ...
async def blocks_the_loop(message, tx: Session): ...


@pytest.mark.parametrize(
    ("mistake", "error"),
    [
        (lambda: Service("g", lease_tll="5s"), "unknown setting 'lease_tll'.*lease_ttl"),
        (lambda: Service("g", lease_ttl=5), "TENURE_LEASE_TTL.*not a duration"),
        (lambda: Service("g").on(on_sqlite), "name one topic"),
        (lambda: Service("g").dead_letters(), "no handler"),
        (lambda: Service("g").on_batch("t")(on_sqlite), r"list\[tenure.Message"),
        (lambda: service_of(takes_value), "annotate the first parameter"),
        (lambda: service_of(lambda message, tx: None), "annotate the second parameter"),
        (lambda: service_of(takes_too_much), r"must take \(message, tx\)"),
        (lambda: Service("g").on("t", before=on_sqlite)(on_sqlite), r"must take \(message\)"),
        (lambda: service_of(blocks_the_loop), "define it with `def`"),
        (lambda: service_of(on_sqlite).on("orders")(on_sqlite), "two handlers"),
        (lambda: service_of(on_sqlite).on("other")(on_core), "same type of transaction"),
        (lambda: service_of(on_psycopg).dead_letters(), "set DATABASE_URL to postgres"),
        (
            lambda: drill(create_engine("sqlite://")).run(service_of(on_core)),
            "poolclass=StaticPool",
        ),
        (
            lambda: drill(ConnectionPool(min_size=1, open=False)).run(service_of(on_psycopg)),
            "at least 2",
        ),
    ],
)
def test_mistake_is_reported_with_its_fix(mistake, error):
    with pytest.raises((TypeError, ValueError, tenure.Error), match=error):
        mistake()


def test_sqlalchemy_1_is_refused_with_the_required_version(monkeypatch):
    monkeypatch.setattr(sqlalchemy, "__version__", "1.4.54")
    with pytest.raises(TypeError, match=r"install version 2\.0\.30"):
        service_of(on_core)


@pytest.mark.parametrize("handler", [on_psycopg, on_async_session])
def test_wrong_password_is_not_retried_or_printed(db, handler):
    with pytest.raises(tenure.Error, match=r"cannot use the database.*check the user") as raised:
        drill(db.url.replace("@", "secret@"), 1).run(service_of(handler))
    assert "secret" not in str(raised.value)
