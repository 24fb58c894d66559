"""Flush, commit, rollback, cancellation and reconnection on each database library."""

import asyncio
import io
import sqlite3
import subprocess
import sys
from contextlib import AsyncExitStack, contextmanager, suppress
from types import SimpleNamespace
from typing import Any

import asyncpg
import psycopg
import psycopg2
import pytest
import sqlalchemy
from psycopg_pool import ConnectionPool, NullConnectionPool
from sqlalchemy import StaticPool, create_engine, event, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, sessionmaker
from tenure import Error, Message, Reject, RetryAfter, Service, Skip
from tenure._wires import asyncpg as asyncpg_wire
from tenure.testing import Drill

import stacks
from stacks import AUDIT, BILLS, DEADLOCK, SCHEMA, Audit, Base, Bill, consuming, resolve
from world import TIMEOUT, Database, Topic, free_address

NEW = [stacks.ASYNCPG, stacks.ASYNCPG_POOL, stacks.SESSIONS[1], stacks.SESSIONS[3]]


def drill(
    db, stack, body, values=(1,), expect=None, isolation=None, prepare=lambda _: None, shares=False
):
    async def main():
        async with stack.database(db, isolation) as database:
            prepare(database)
            drill = Drill(database)
            for value in values:
                drill.send("orders", value)
            for query, rows in (expect or {}).items():
                drill.expect(query, rows)
            return await drill.run_async(stack.service(body, shares=shares))

    return asyncio.run(main())


def listened(sessions):
    """Returns what listeners are attached to, as SQLAlchemy's documentation does."""
    if isinstance(sessions, sessionmaker):
        return sessions
    sessions.configure(sync_session_class=(synchronous := sessionmaker()))
    return synchronous


@pytest.mark.parametrize("stack", NEW, ids=repr)
def test_records_apply_once_and_rows_arrive_in_the_text_format(db, stack):
    async def body(order, tx):
        await stack.sql(tx, f"INSERT INTO bills VALUES ({order.value})")
        if order.value < 0:
            raise Reject("it's 100% negative;\t'\\'")

    script = r"""
        SELECT true, NULL, 1.50, '{1}'::int[], '\x00'::bytea, E'a;\t\\N\'' /* ; /* ; */ ' */;
        CREATE FUNCTION f() RETURNS int
            BEGIN ATOMIC SELECT 1; SELECT CASE WHEN true THEN 2 END; END;
        SELECT $a$;$$'$a$ AS "x;" INTO TEMP t; -- ; '
        UPDATE t SET "x;" = "x;" || f() RETURNING *;"""
    expect = {BILLS: "1\n3", script: "t|NULL|1.50|{1}|\\x00|a;\t\\N'\n;$$'2"}
    report = drill(db, stack, body, [1, -2, 3], expect)

    assert [letter.reason for letter in report.dead_letters] == ["it's 100% negative; '\\'"]
    assert "late writes refused: 3" in report.summary


@pytest.mark.parametrize("stack", NEW, ids=repr)
@pytest.mark.parametrize(
    ("statements", "error"),
    [
        (["COMMIT"], "must not send COMMIT"),
        (["ROLLBACK", "INSERT INTO bills VALUES (2)"], "must not end its transaction"),
        (["SET LOCAL statement_timeout = 1", "SELECT pg_sleep(10)"], "57014"),
        (["SELECT pg_terminate_backend(pg_backend_pid())"], r"\((57P01|08...)\)"),
    ],
    ids=["commit", "rollback", "timeout", "disconnect"],
)
def test_ended_transaction_commits_nothing(db, stack, statements, error):
    async def body(_, tx):
        try:
            for statement in ["INSERT INTO bills VALUES (1)", *statements]:
                await stack.sql(tx, statement)
        except Exception:
            if "pg_" in statement:
                raise Reject("an outage must not make a dead letter") from None
            raise

    with pytest.raises(AssertionError, match=error):
        drill(db, stack, body)
    assert db.sql(BILLS) == db.sql("SELECT * FROM tenure_dead_letter") == []
    assert db.value("SELECT next_offset FROM tenure_fence") == 0


@pytest.mark.parametrize("stack", [stacks.ASYNCPG, *stacks.SESSIONS], ids=repr)
def test_nested_transaction_is_a_savepoint(db, stack):
    async def body(_, tx):
        for number, end in (1, "commit"), (2, "rollback"):
            savepoint = await resolve(tx.begin_nested()) if stack.is_alchemy else tx.transaction()
            if not stack.is_alchemy:
                await savepoint.start()
            await stack.sql(tx, f"INSERT INTO bills VALUES ({number})")
            await resolve(getattr(savepoint, end)())

    drill(db, stack, body, expect={BILLS: "1"})


def ignoring(stack, action, reaction=None):
    """A handler that ignores the error of `action(tx)` under a savepoint, or reacts to it."""

    async def body(order, tx):
        try:
            async with stack.savepoint(tx):
                await resolve(action(tx))
        except Exception:
            pass
        else:
            raise AssertionError("the statement has not failed")

        await stack.sql(tx, f"INSERT INTO bills VALUES ({order.value})")
        if reaction:
            raise reaction

    return body


def check_failed(db, code, stack, body, **options):
    with pytest.raises(AssertionError, match=rf"\({code}\)"):
        drill(db, stack, body, **options)
    assert db.sql(BILLS) == db.sql("SELECT * FROM tenure_dead_letter") == []
    assert db.value("SELECT next_offset FROM tenure_fence") == 0


@pytest.mark.parametrize("stack", stacks.ALL, ids=repr)
def test_deadlock_that_a_handler_ignores_fails_the_attempt(db, stack):
    check_failed(db, "40P01", stack, ignoring(stack, lambda tx: stack.sql(tx, DEADLOCK)))


@pytest.mark.parametrize("reaction", [Reject(), Skip(), RetryAfter(1), KeyError()], ids=repr)
def test_serialization_failure_takes_precedence_over_what_the_handler_raises(db, reaction):
    stack = stacks.PSYCOPG_POOL
    db.sql(f"{SCHEMA}; INSERT INTO audit VALUES (0)")

    def update_after_another(tx):
        db.sql("UPDATE audit SET id = id + 1")
        tx.execute("UPDATE audit SET id = id + 1")

    body = ignoring(stack, update_after_another, reaction)
    check_failed(db, "40001", stack, body, isolation="REPEATABLE READ")


def test_middleware_cannot_reject_a_deadlock(db):
    stack = stacks.PSYCOPG
    service = stack.service(ignoring(stack, lambda tx: tx.execute(DEADLOCK)))

    @service.middleware
    @contextmanager
    def reject_everything(_):
        with suppress(psycopg.Error):
            yield
        raise Reject("any error")

    with pytest.raises(AssertionError, match="40P01"):
        Drill(db.url).send("orders", 1).run(service)
    assert db.sql("SELECT * FROM tenure_dead_letter") == []


CONFLICT = "SELECT conflict()"
CONFLICTS = """
    CREATE FUNCTION conflict() RETURNS text LANGUAGE plpgsql
        AS $$ BEGIN RAISE deadlock_detected; END $$;
    CREATE TABLE conflicting (id int CHECK (conflict() IS NULL))"""


def in_pipeline(tx):
    with tx.pipeline():
        tx.execute(CONFLICT)


def in_copy(tx):
    with tx.cursor().copy("COPY conflicting FROM STDIN") as copy:
        copy.write_row([1])


def in_named_cursor(connection):
    cursor = connection.cursor("named")
    cursor.execute(CONFLICT)
    next(iter(cursor))


def below(session):
    return session.connection().connection


async def in_prepared_statement(tx):
    await (await tx.prepare(CONFLICT)).fetch()


async def in_cursor(tx):
    await (await tx.cursor(CONFLICT)).fetchrow()


PATHS = {
    "psycopg-pipeline": (stacks.PSYCOPG, in_pipeline),
    "psycopg-copy": (stacks.PSYCOPG, in_copy),
    "psycopg-cursor": (stacks.PSYCOPG, in_named_cursor),
    "psycopg-stream": (stacks.PSYCOPG, lambda tx: list(tx.cursor().stream(CONFLICT))),
    "async-psycopg": (stacks.ASYNC_PSYCOPG, lambda tx: tx.execute(CONFLICT)),
    "psycopg2-cursor": (stacks.SESSIONS[1], lambda tx: in_named_cursor(below(tx))),
    "psycopg2-copy": (
        stacks.SESSIONS[1],
        lambda tx: below(tx).cursor().copy_expert(f"COPY ({CONFLICT}) TO STDOUT", io.StringIO()),
    ),
    "asyncpg-prepared": (stacks.ASYNCPG, in_prepared_statement),
    "asyncpg-cursor": (stacks.ASYNCPG, in_cursor),
    "asyncpg-many": (stacks.ASYNCPG, lambda tx: tx.executemany(CONFLICT, [[]])),
    "asyncpg-copy": (stacks.ASYNCPG, lambda tx: tx.copy_from_query(CONFLICT, output=io.BytesIO())),
}


@pytest.mark.parametrize(("stack", "action"), PATHS.values(), ids=PATHS)
def test_deadlock_on_any_path_of_a_driver_fails_the_attempt(db, stack, action):
    db.sql(CONFLICTS)
    check_failed(db, "40P01", stack, ignoring(stack, action), shares=True)


@pytest.mark.parametrize("stack", [stacks.PSYCOPG, stacks.ASYNCPG, stacks.SESSIONS[1]], ids=repr)
def test_errors_that_a_handler_causes_stay_catchable(db, stack):
    db.sql("CREATE TABLE locked (id int); CREATE TABLE single (id int PRIMARY KEY)")
    statements = [
        "INSERT INTO single VALUES (1), (1)",
        "LOCK locked NOWAIT",
        "SET LOCAL lock_timeout = 1; LOCK locked",
        f"SET LOCAL statement_timeout = 1; {CONFLICT}",
    ]

    async def body(order, tx):
        for each in statements:
            await ignoring(stack, lambda tx, each=each: stack.sql(tx, each))(order, tx)

    with psycopg.connect(db.url) as rival:
        rival.execute("LOCK locked")
        drill(db, stack, body, expect={BILLS: "1\n1\n1\n1"})


def test_shared_transaction_stops_at_the_call_that_ignores_a_deadlock(db):
    topic, stack, calls, faults = Topic(), stacks.PSYCOPG, [], {2: DEADLOCK}
    topic.produce(range(6))

    async def body(order, tx):
        calls.append(order.value)
        with suppress(psycopg.Error), tx.transaction():
            tx.execute(f"INSERT INTO bills VALUES ({order.value}); {faults.pop(order.value, '')}")

    async def main():
        settings = topic.settings(batch_wait="500ms", shares=True)
        async with consuming(stack.service(body, db.url, topic.name, **settings)):
            await asyncio.to_thread(db.has_committed, 6)

    asyncio.run(main())
    assert db.column(BILLS) == list(range(6))
    assert calls[:3] == [0, 1, 2] and calls[3] <= 2


async def check_unwatched(stack, pool):
    if stack.library == "asyncpg":
        async with pool.acquire() as connection:
            assert type(connection._protocol).__module__.startswith("asyncpg.")
            assert connection._top_xact is None
    elif stack.library == "psycopg":
        with pool.connection() as connection:
            assert "wait" not in vars(connection)
    else:
        with pool() as session:
            assert type(below(session).cursor()) is psycopg2.extensions.cursor


@pytest.mark.parametrize(
    "stack", [stacks.PSYCOPG_POOL, stacks.ASYNCPG_POOL, stacks.SESSIONS[1]], ids=repr
)
def test_connections_return_to_their_pool_unwatched(db, stack):
    async def body(order, tx):
        if order.value == 2:
            raise Reject("invalid")

    async def main():
        async with stack.database(db) as pool:
            await Drill(pool).send("orders", 1).send("orders", 2).run_async(stack.service(body))
            for _ in range(4):
                await check_unwatched(stack, pool)

    asyncio.run(main())


def test_rejection_keeps_the_connection_of_asyncpg(db):
    backends = set()

    async def body(_, tx):
        backends.add(tx.get_server_pid())
        await tx.execute("INSERT INTO bills VALUES (1)")
        raise Reject("invalid")

    drill(db, stacks.ASYNCPG, body, range(6), {BILLS: ""})
    assert len(backends) < 6


@pytest.mark.parametrize("stack", [stacks.ASYNCPG, stacks.ASYNCPG_POOL], ids=repr)
def test_call_of_asyncpg_that_is_awaited_in_a_later_attempt_fails(db, stack):
    calls = []

    async def body(_, tx):
        while calls:
            with pytest.raises(Error, match="transaction has ended"):
                await calls.pop()
        calls.append(tx.execute("INSERT INTO bills VALUES (1)"))

    drill(db, stack, body, [1, 2], {BILLS: ""})
    with pytest.raises(Error, match="transaction has ended"):
        asyncio.run(calls.pop())


def test_asyncpg_prepares_nothing_behind_a_pooler(db):
    async def body(_, tx):
        await tx.execute("INSERT INTO bills VALUES ($1)", 1)
        assert await tx.fetchval("SELECT count(*) FROM pg_prepared_statements") == 0

    Drill(db.pooler_url).send("orders", 1).expect(BILLS, "1").run(stacks.ASYNCPG.service(body))


@pytest.mark.parametrize("stack", [stacks.CORE, stacks.ASYNC_CORE, *stacks.POOLS], ids=repr)
def test_no_pool_prepares_statements_behind_a_pooler(db, stack):
    async def body(_, tx):
        # psycopg prepares a statement at its sixth use.
        for _ in range(7):
            await stack.sql(tx, "INSERT INTO audit VALUES (1)")
        await stack.sql(tx, "INSERT INTO bills SELECT count(*) FROM pg_prepared_statements")

    async def main():
        options = {"statement_cache_size": 0} if stack.library == "asyncpg" else {}
        async with stack.database(SimpleNamespace(url=db.pooler_url), **options) as database:
            checked = Drill(database).send("orders", 1).expect(BILLS, "0")
            await checked.run_async(stack.service(body))

    if stack is stacks.SESSIONS[3] and asyncpg.__version__.startswith("0.30."):
        with pytest.raises(Error, match="upgrade asyncpg"):
            asyncio.run(main())
    else:
        asyncio.run(main())


@pytest.mark.parametrize("stack", [stacks.ASYNCPG_POOL, stacks.SESSIONS[3]], ids=repr)
def test_statement_cache_of_asyncpg_is_refused_behind_a_pooler(db, stack):
    async def body(_, tx):
        await stack.sql(tx, "INSERT INTO bills VALUES (1)")

    async def main():
        async with stack.database(SimpleNamespace(url=db.pooler_url)) as database:
            topic = Topic(1)
            service = stack.service(body, database, topic.name, **topic.settings())
            await asyncio.wait_for(service.run_async(), TIMEOUT)

    with pytest.raises(Error, match="pass statement_cache_size=0"):
        asyncio.run(main())


def test_pool_behind_a_pooler_gets_its_threshold_back(db):
    async def body(_, tx):
        assert tx.prepare_threshold is None

    with ConnectionPool(db.pooler_url, kwargs={"prepare_threshold": 2}, min_size=3) as pool:
        Drill(pool).send("orders", 1).run(stacks.PSYCOPG_POOL.service(body))
        assert {pool.getconn().prepare_threshold for _ in range(3)} == {2}


def test_drill_on_the_wrong_kind_of_database_names_its_argument(db):
    async def body(_, tx):
        pass

    with pytest.raises(Error, match=r"(?s)invalid PostgreSQL URL.*argument of Drill\(\)"):
        Drill().send("orders", 1).run(stacks.PSYCOPG.service(body, db.url))


def test_failure_in_an_autoflush_is_described_by_its_cause(db):
    async def body(_, tx):
        tx.add(Bill(id=2**40))
        tx.query(Bill).count()

    with pytest.raises(AssertionError, match=r"DataError .*\(22003\).*integer out of range"):
        drill(db, stacks.SESSIONS[0], body)


@pytest.mark.parametrize("stack", stacks.POOLS, ids=repr)
def test_handler_runs_at_the_configured_isolation_level_and_tenure_does_not(db, stack):
    level = "current_setting('transaction_isolation')"

    async def body(_, tx):
        await stack.sql(tx, f"INSERT INTO bills SELECT 1 WHERE {level} = 'repeatable read'")

    expect = {BILLS: "1", f"SELECT {level}": "read committed"}
    drill(db, stack, body, expect=expect, isolation="REPEATABLE READ")


def test_isolation_level_of_a_sessionmaker_is_used(db):
    async def body(_, tx):
        assert tx.scalar(text("SHOW transaction_isolation")) == "serializable"

    def configure(sessions):
        options = {"isolation_level": "SERIALIZABLE"}
        # A session has its own options from SQLAlchemy 2.1.
        if hasattr(sessions(), "execution_options"):
            sessions.configure(execution_options=options)
        else:
            sessions.configure(bind=sessions.kw["bind"].execution_options(**options))

    assert drill(db, stacks.SESSIONS[0], body, prepare=configure).committed == 1


@pytest.mark.parametrize("stack", stacks.SESSIONS[1::2], ids=repr)
def test_autocommit_engine_is_overridden(db, stack):
    async def body(order, tx):
        tx.add(Bill(id=order.value))

    drill(db, stack, body, expect={BILLS: "1"}, isolation="AUTOCOMMIT")


def test_serializable_engine_loses_no_update_and_blames_no_record(db):
    topic, stack = Topic(4), stacks.SESSIONS[0]
    topic.produce(range(60))
    db.sql(f"{SCHEMA}; INSERT INTO bills VALUES (0)")

    async def body(_, tx):
        try:
            balance = tx.scalar(text("SELECT id FROM bills, pg_sleep(0.002)"))
            tx.execute(text(f"UPDATE bills SET id = {balance + 1}"))
        except sqlalchemy.exc.DBAPIError as error:
            raise Reject("any error") from error

    async def main():
        settings = topic.settings(shared_transactions="off", batch_records=5)
        async with (
            stack.database(db, "SERIALIZABLE") as database,
            consuming(stack.service(body, database, topic.name, **settings)),
        ):
            await asyncio.to_thread(db.has_committed, 60)

    asyncio.run(main())
    assert (db.column(BILLS), db.sql("SELECT * FROM tenure_dead_letter")) == ([60], [])


def test_drivers_resume_after_a_lost_connection_and_a_cancelled_statement(db):
    """The partitions of each stack meet both faults in the first attempts of one record."""
    faults = ["SELECT pg_terminate_backend(pg_backend_pid())", "SELECT pg_sleep(600)"]
    sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"

    async def consume(number, stack, topic):
        pending = iter(faults)

        async def body(_, tx):
            await stack.sql(tx, f"INSERT INTO bills VALUES ({number})")
            await stack.sql(tx, "SET LOCAL statement_timeout = 0")
            await stack.sql(tx, next(pending, "SELECT 1"))

        async with (
            stack.database(db) as database,
            consuming(stack.service(body, database, topic.name, **topic.settings())),
        ):
            await finished.wait()

    def interrupt_and_wait():
        db.reaches(f"{sleepers} AND datname = current_database()", len(NEW))
        for topic in topics:
            holder = f"SELECT holder FROM tenure_fence WHERE resource LIKE '{topic.name}/%'"
            topic.operate(f"evict @ {db.value(holder)}")
        db.has_committed(len(NEW))

    async def main():
        tasks = asyncio.gather(*map(consume, range(len(NEW)), NEW, topics))
        try:
            await asyncio.to_thread(interrupt_and_wait)
        finally:
            finished.set()
            await tasks

    topics, finished = [Topic() for _ in NEW], asyncio.Event()
    for topic in topics:
        topic.produce([0])
    asyncio.run(main())
    assert db.column(BILLS) == list(range(len(NEW)))


@pytest.mark.parametrize("stack", stacks.SESSIONS, ids=repr)
@pytest.mark.parametrize("commits", [False, True], ids=["returns", "commits"])
def test_listeners_fire_once_per_record_and_after_commit_follows_the_commit(db, stack, commits):
    published, rollbacks = [], []

    def listen(sessions):
        target = listened(sessions)
        event.listen(target, "after_rollback", rollbacks.append)
        event.listen(target, "after_transaction_end", forget)

        @event.listens_for(target, "before_commit")
        def write_outbox(session):
            [session.info["bill"]] = session.new
            session.add(Audit(id=session.info["bill"].id))

        @event.listens_for(target, "after_flush")
        def write_audit(session, _):
            session.add_all([Audit(id=-each.id) for each in session.new if type(each) is Bill])

        @event.listens_for(target, "after_commit")
        def publish(session):
            published.append((session.info["bill"].id, db.column(BILLS)))

    def forget(session, transaction):
        if transaction.parent is None:
            session.info.clear()

    async def body(order, tx):
        tx.add(Bill(id=order.value))
        if commits:
            await resolve(tx.commit())
        if order.value == 2:
            raise Reject("invalid")

    drill(db, stack, body, [1, 2, 3], {BILLS: "1\n3", AUDIT: "-3\n-1\n1\n3"}, prepare=listen)
    assert published == [(1, [1]), (3, [1, 3])]
    # Two killed owners and one rejection.
    assert len(rollbacks) == 3


def test_each_message_of_a_transaction_has_its_own_session_and_callback(db, caplog, recwarn):
    topic, stack, published = Topic(), stacks.SESSIONS[0], []
    topic.produce(range(6))
    sessions = sessionmaker(stack.engine(db))
    event.listen(sessions, "before_commit", lambda tx: tx.add(Audit(id=tx.info["id"])))
    event.listen(sessions, "after_commit", lambda tx: published.append(6 // tx.info["id"]))

    async def body(order, tx):
        assert tx.info.setdefault("id", order.value) == order.value
        if order.value == 4:
            raise Reject("invalid")

    async def main():
        settings = topic.settings(batch_wait="500ms", shares=True)
        async with consuming(stack.service(body, sessions, topic.name, **settings)):
            await asyncio.to_thread(db.has_committed, 6)

    asyncio.run(main())
    assert (db.column(AUDIT), published) == ([0, 1, 2, 3, 5], [6, 3, 2, 1])
    assert "a commit callback failed, and is not retried: ZeroDivisionError" in caplog.text
    assert not [each for each in recwarn if each.category is sqlalchemy.exc.SAWarning]


@pytest.mark.parametrize("stack", stacks.SESSIONS[::3], ids=repr)
def test_begin_block_commits_with_the_transaction_and_keeps_no_failed_write(db, stack):
    async def body(order, tx):
        with suppress(KeyError):
            async with AsyncExitStack() as block:
                enter = block.enter_async_context if stack.is_async else block.enter_context
                await resolve(enter(tx.begin()))
                await stack.sql(tx, f"INSERT INTO bills VALUES ({order.value})")
                if order.value > 1:
                    raise Reject("invalid") if order.value == 2 else KeyError

    with pytest.raises(AssertionError, match=r"record 2 .* must not end its transaction"):
        drill(db, stack, body, [1, 2, 3])
    assert db.column(BILLS) == [1]
    assert db.column("SELECT record_offset FROM tenure_dead_letter") == [1]


@pytest.mark.parametrize("stack", stacks.SESSIONS[::3], ids=repr)
def test_savepoint_does_not_fire_after_commit(db, stack):
    published = []

    def listen(sessions):
        event.listen(listened(sessions), "after_commit", lambda tx: published.append(tx.info["id"]))

    async def body(order, tx):
        tx.info["id"] = order.value
        await resolve((await resolve(tx.begin_nested())).commit())
        event.listen(getattr(tx, "sync_session", tx), "after_commit", lambda _: published.append(0))
        await resolve((await resolve(tx.begin_nested())).commit())
        if order.value == 2:
            raise Reject("invalid")

    drill(db, stack, body, [1, 2], prepare=listen)
    assert published == [1, 0]


def test_second_commit_is_refused_where_listeners_would_repeat_a_write(db):
    def listen(sessions):
        for name in "before_commit", "after_commit":
            event.listen(sessions, name, lambda _: None)

    async def body(_, tx):
        tx.commit()
        tx.commit()

    with pytest.raises(AssertionError, match=r"replace the handler's commit\(\) with flush"):
        drill(db, stacks.SESSIONS[0], body, prepare=listen)


class Routing(Session):
    def get_bind(self, *_, **__): ...


class Publishing(Session):
    def commit(self): ...


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"binds": {Bill: None}}, "binds="),
        ({"twophase": True}, "twophase=True"),
        ({"class_": Routing}, r"Routing overrides get_bind\(\)"),
        ({"class_": Publishing}, r"Publishing overrides commit\(\)"),
    ],
)
def test_session_that_would_lose_writes_is_refused_at_startup(options, name):
    sessions = sessionmaker(create_engine("postgresql+psycopg://"), **options)
    with pytest.raises(TypeError, match=name):
        stacks.SESSIONS[0].service(None, sessions).run()


def test_outage_that_a_before_step_rejects_makes_no_dead_letter(db):
    service = Service("billing")

    def look_up(_):
        try:
            db.sql("SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)")
        except psycopg.Error as error:
            raise Reject("any error") from error

    @service.on("orders", before=look_up)
    def store(_, tx: psycopg.Connection): ...

    with pytest.raises(AssertionError, match="57014"):
        Drill(db.url).send("orders", 1).run(service)


async def connect_to_a_stopped_server(_):
    await asyncpg.connect(f"postgres://billing@{free_address()}/billing")


async def exceed_the_statement_timeout(tx):
    await tx.execute("SELECT pg_sleep(10)", timeout=0.05)


async def exceed_an_outer_timeout(tx):
    await asyncio.wait_for(tx.execute("SELECT pg_sleep(10)"), 0.05)


async def miss_a_file(_):
    raise FileNotFoundError


@pytest.mark.parametrize(
    ("fail", "outcome"),
    [
        (connect_to_a_stopped_server, "problem: .*08006"),
        (exceed_the_statement_timeout, "problem: .*57014"),
        (exceed_an_outer_timeout, "problem: .*57014"),
        (miss_a_file, "dead letter: "),
    ],
)
def test_only_an_os_error_of_asyncpg_is_an_outage(db, fail, outcome):
    async def body(_, tx):
        try:
            await fail(tx)
        except OSError as error:
            raise Reject("any error") from error

    with pytest.raises(AssertionError, match=outcome):
        drill(db, stacks.ASYNCPG, body, expect={"SELECT 1": "fails, to show the report"})
    assert db.value("SELECT count(*) FROM tenure_dead_letter") == (fail is miss_a_file)


def test_unlimited_null_pool_is_accepted(db):
    async def body(_, tx):
        tx.execute("INSERT INTO bills VALUES (1)")

    with NullConnectionPool(db.url) as pool:
        Drill(pool).send("orders", 1).expect(BILLS, "1").run(stacks.PSYCOPG.service(body))


WITHOUT_PSYCOPG = """
import sys
sys.modules["psycopg"] = None
import tenure
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session
from tenure.testing import Drill

def blocking(_, tx: Session): print(tx.bind.engine.driver)
async def awaiting(_, tx: AsyncSession): print(tx.bind.engine.driver)

for handler in blocking, awaiting:
    service = tenure.Service("billing")
    service.on("orders")(handler)
    Drill(sys.argv[1]).send("orders", 1).run(service)
"""


def test_sqlalchemy_uses_the_library_that_is_installed(db):
    output = subprocess.check_output([sys.executable, "-c", WITHOUT_PSYCOPG, db.url], text=True)
    assert set(output.split()) == {"psycopg2", "asyncpg"}


def charge(_):
    raise AssertionError("the payment provider was called")


@pytest.mark.parametrize("kind", [Session, AsyncSession])
@pytest.mark.parametrize("place", ["url", "engine"])
def test_session_is_drilled_on_sqlite_with_its_listeners_and_a_fake_step(kind, place):
    production = stacks.Stack("", kind, "psycopg")
    maker = sqlalchemy.ext.asyncio.async_sessionmaker if production.is_async else sessionmaker
    service = Service("billing", database=(sessions := maker()))
    event.listen(listened(sessions), "before_commit", lambda tx: tx.add(Audit(id=7)))

    def blocking(order: Message[int, int], tx: Session):
        tx.add(Bill(id=order.before))
        if order.value < 0:
            tx.flush()
            raise Reject("negative")

    async def awaiting(order: Message[int, int], tx: AsyncSession):
        await tx.run_sync(lambda session: blocking(order, session))

    service.on("orders", before=charge)(awaiting if production.is_async else blocking)

    async def main():
        database = "sqlite::memory:"
        if place == "url":
            service.schema(SCHEMA)
        elif production.is_async:
            database = create_async_engine("sqlite+aiosqlite://")
            async with database.begin() as connection:
                await connection.run_sync(Base.metadata.create_all)
        else:
            options = {"poolclass": StaticPool, "connect_args": {"check_same_thread": False}}
            Base.metadata.create_all(database := create_engine("sqlite://", **options))

        drill = Drill(database).replace_before("orders", lambda order: order.value * 10)
        drill.send("orders", -1).send("orders", 2).expect(BILLS, "20").expect(AUDIT, "7")
        try:
            return await drill.run_async(service)
        finally:
            with suppress(AttributeError):
                await resolve(database.dispose())

    assert len(asyncio.run(main()).dead_letters) == 1


def test_session_on_sqlite_cannot_commit_and_keeps_the_error_code(tmp_path):
    for statement, error in ("COMMIT", "SQLITE_AUTH"), ("SELECT * FROM absent", "SQLITE_ERROR"):

        async def body(_, tx, statement=statement):
            tx.execute(text("INSERT INTO bills VALUES (1)"))
            tx.execute(text(statement))

        with pytest.raises(AssertionError, match=error):
            drill = Drill(f"sqlite:{tmp_path}/db").send("orders", 1)
            drill.run(stacks.SESSIONS[0].service(body))
    assert sqlite3.connect(tmp_path / "db").execute(BILLS).fetchall() == []


def test_replacing_a_missing_step_is_an_error():
    with pytest.raises(ValueError, match="no `before` step for topic orders"):
        Drill().replace_before("orders", print).run(stacks.CORE.service(None))


@pytest.mark.parametrize("stack", [stacks.PSYCOPG, stacks.ASYNCPG], ids=repr)
def test_too_many_parameters_are_no_outage(db: Database, stack: stacks.Stack) -> None:
    numbers = range(1, 65_537)
    marks = ",".join(f"${number}::int" if stack.is_async else "%s" for number in numbers)
    arguments = numbers if stack.is_async else [list(numbers)]

    async def body(_: object, tx: Any) -> None:
        try:
            await resolve(tx.execute(f"SELECT ARRAY[{marks}]", *arguments))
        except Exception as error:
            raise Reject("too large") from error

    assert [letter.reason for letter in drill(db, stack, body).dead_letters] == ["too large"]


def test_discarded_asyncpg_connection_completes_its_cancel_request(db, monkeypatch):
    monkeypatch.setattr(asyncpg_wire, "CANCEL_WAIT_SECONDS", TIMEOUT)
    sleeping = (
        "SELECT count(*) FROM pg_stat_activity "
        "WHERE datname = current_database() AND wait_event = 'PgSleep'"
    )

    async def cancel_and_discard():
        connection = await asyncpg.connect(db.url)
        statement = asyncio.create_task(connection.execute("SELECT pg_sleep(3600)"))
        await asyncio.to_thread(db.reaches, sleeping, 1)

        statement.cancel()
        with pytest.raises(asyncio.CancelledError):
            await statement
        await asyncpg_wire.AsyncpgWire(connection).discard()

    asyncio.run(cancel_and_discard())

    db.reaches(sleeping, 0)
