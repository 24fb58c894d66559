"""The less common ways in which a library can send a statement after a handler's rollback."""

import asyncio
import io
import re
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import psycopg2.extras
import psycopg2.sql
import pytest
from psycopg_pool import ConnectionPool
from sqlalchemy import NullPool, create_engine, event
from tenure import Reject, RetryAfter
from tenure.testing import Drill

from stacks import ASYNCPG, BILLS, CORE, PSYCOPG, SESSIONS, Stack, resolve
from test_drivers import drill
from world import ROOT, Database, Topic, running

INSERT = "INSERT INTO bills VALUES (1)"
PSYCOPG2 = SESSIONS[1]
SCANNER_CASES = ROOT / "consumer-sdk/sinks/postgres/src/script/cases.txt"

Body = Callable[[object, Any], Awaitable[None]]


def rejecting(misuse: Callable[[Any], object]) -> Body:
    """A handler whose letter has the error of `misuse` as its reason."""

    async def body(_: object, tx: Any) -> None:
        reason = "nothing was refused"
        try:
            await resolve(misuse(tx))
        except Exception as error:
            reason = str(error)
        raise Reject(reason)

    return body


def pipeline(tx: Any) -> None:
    with tx.pipeline():
        tx.execute("ROLLBACK")
        tx.execute(INSERT)


def composed_script(tx: Any) -> None:
    script = psycopg.sql.SQL("SELECT {}; /* undo */ abort; " + INSERT).format(1)
    psycopg.ClientCursor(tx).execute(script)


def comment_with_a_carriage_return(tx: Any) -> None:
    tx.execute(f"SELECT 1; -- undo\rROLLBACK; {INSERT}")


def copy_in_a_script(tx: Any) -> None:
    with tx.cursor().copy("ROLLBACK; COPY bills FROM STDIN") as copy:
        copy.write_row([1])


def commit_without_the_servers_guard(tx: Any) -> None:
    tx.execute(f"{INSERT}; SET CONSTRAINTS ALL IMMEDIATE; CLOSE ALL")
    tx.execute("END")


async def prepared_chain(tx: Any) -> None:
    await tx.fetch("ROLLBACK AND CHAIN")
    await tx.execute(f"{INSERT}; COMMIT")


async def cancelled_rollback(tx: Any) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(0):
            await tx.execute("ROLLBACK")
    await tx.execute(INSERT)


def copy_with_a_cursor_factory(tx: Any) -> None:
    raw = tx.connection().connection
    raw.rollback()
    raw.cursor(cursor_factory=psycopg2.extras.DictCursor).copy_from(io.StringIO("1"), "bills")
    raw.commit()


def script_as_a_keyword(tx: Any) -> None:
    tx.connection().connection.cursor().execute(query=psycopg2.sql.SQL(f"ROLLBACK; {INSERT}"))


@pytest.mark.parametrize(
    ("stack", "misuse"),
    [
        (PSYCOPG, pipeline),
        (PSYCOPG, composed_script),
        (PSYCOPG, comment_with_a_carriage_return),
        (PSYCOPG, copy_in_a_script),
        (PSYCOPG, commit_without_the_servers_guard),
        (ASYNCPG, prepared_chain),
        (ASYNCPG, cancelled_rollback),
        (PSYCOPG2, copy_with_a_cursor_factory),
        (PSYCOPG2, script_as_a_keyword),
    ],
)
def test_statement_outside_the_fence_is_refused(
    db: Database, stack: Stack, misuse: Callable[[Any], object]
) -> None:
    [letter] = drill(db, stack, rejecting(misuse)).dead_letters

    assert db.sql(BILLS) == []
    assert "a handler must not" in letter.reason


@pytest.mark.parametrize("stack", [PSYCOPG, PSYCOPG2], ids=repr)
def test_only_an_attempt_that_bypasses_the_check_is_reported(
    db: Database, stack: Stack, caplog: pytest.LogCaptureFixture
) -> None:
    def bypass(tx: Any) -> None:
        if stack is PSYCOPG:
            tx.pgconn.exec_(f"ROLLBACK; {INSERT}".encode())
        else:
            cursor = tx.connection().connection.cursor(cursor_factory=psycopg2.extensions.cursor)
            cursor.execute(f"ROLLBACK; {INSERT}")

    outcomes = [None, KeyError(), Reject("invalid"), RetryAfter(3600)]
    protected = "ROLLBACK", "COMMIT", "SELECT pg_terminate_backend(pg_backend_pid())"
    cases: list[tuple[Callable[[Any], object], Exception | None]] = [
        *((bypass, outcome) for outcome in outcomes),
        *((partial(stack.sql, text=statement), None) for statement in protected),
        (lambda tx: tx.rollback(), None),
    ]
    first_attempts = dict(enumerate(cases))

    async def body(order: Any, tx: Any) -> None:
        if order.offset in first_attempts:
            misuse, outcome = first_attempts.pop(order.offset)
            await resolve(misuse(tx))
            if outcome:
                raise outcome

    topic = Topic()
    topic.produce(range(len(cases)))
    database = stack.engine(db) if stack.is_alchemy else db.url
    with running(stack.service(body, database, topic.name, **topic.settings())):
        db.has_committed(len(cases))

    reports = re.findall(r"may have committed outside the fence.* offset=(\d+)", caplog.text)
    assert sorted(set(map(int, reports))) == list(range(len(outcomes)))
    assert len(db.sql(BILLS)) == len(outcomes)


def test_words_that_end_no_transaction_are_accepted(db: Database) -> None:
    script = f"""SAVEPOINT a; {INSERT}; ROLLBACK WORK TO a; -- ; commit
        DO $$ BEGIN PERFORM '; rollback'; END $$; PREPARE transaction AS SELECT E'\\'; abort';
        CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END; DEALLOCATE ALL; {INSERT}"""

    drill(db, PSYCOPG, lambda _, tx: PSYCOPG.sql(tx, script), expect={BILLS: "1"})


def effect_on_the_server(db: Database, script: str) -> str:
    """Returns "Keeps", "Commits" or "RollsBack"."""
    with psycopg.connect(db.url, autocommit=True) as connection:
        connection.execute("BEGIN")
        [(started,)] = connection.execute("SELECT pg_current_xact_id()::text")
        connection.execute("SAVEPOINT a")

        try:
            connection.execute(script)
        except psycopg.errors.ObjectNotInPrerequisiteState as error:
            assert "prepared transactions are disabled" in str(error)
            return "Commits"

        status = db.value(f"SELECT pg_xact_status('{started}')")
        connection.execute("ROLLBACK")
    return {"in progress": "Keeps", "committed": "Commits", "aborted": "RollsBack"}[status]


def test_server_agrees_with_the_cases_of_the_scanner(db: Database) -> None:
    lines = SCANNER_CASES.read_text(encoding="utf-8").splitlines()
    cases = [line.split(":", 1) for line in lines if line and not line.startswith("#")]
    assert cases
    db.sql("CREATE TABLE t (begin int)")

    for effect, text in cases:
        script = text.replace("<CR>", "\r").replace("<LF>", "\n")
        assert effect.removesuffix("AndContinues") == effect_on_the_server(db, script), script


def test_invalidated_connection_is_not_replaced_during_the_call(db: Database) -> None:
    async def body(_: object, tx: Any) -> None:
        tx.invalidate()
        tx.rollback()
        tx.connection.execute(INSERT)
        tx.connection.commit()

    with pytest.raises(AssertionError, match="closed, invalidated or lost"):
        drill(db, CORE, body)
    assert db.sql(BILLS) == []


@pytest.mark.parametrize("close", [lambda tx: tx.close(), lambda tx: tx.connection.close()])
def test_closed_connection_reaches_no_other_user_and_frees_its_place(
    db: Database, close: Callable[[Any], None]
) -> None:
    def misuse(tx: Any) -> None:
        raw = tx.connection.driver_connection
        close(tx)
        raise ValueError(f"closed: {raw.closed}")

    engine = SESSIONS[0].engine(db)
    event.listen(engine, "checkin", lambda raw, _: raw and raw.execute("RESET ALL; COMMIT"))
    [letter] = Drill(engine).send("orders", 1).run(CORE.service(rejecting(misuse))).dead_letters

    assert letter.reason == "closed: True"
    assert engine.pool.checkedout() == 0
    engine.dispose()


def test_pool_of_psycopg_below_an_engine_replaces_a_closed_connection(db: Database) -> None:
    closed = []

    def misuse(tx: Any) -> None:
        closed.append(tx.connection.driver_connection)
        tx.close()

    with ConnectionPool(db.url, close_returns=True, max_size=10, open=True) as pool:
        engine = create_engine("postgresql+psycopg://", poolclass=NullPool, creator=pool.getconn)
        Drill(engine).send("orders", 1).run(CORE.service(rejecting(misuse)))

        assert all(each.closed for each in closed)
        assert pool.get_stats()["returns_bad"] >= len(closed) > 0


@pytest.mark.parametrize("stack", SESSIONS[::2], ids=["sqlite3", "aiosqlite"])
def test_cached_statement_of_sqlite_is_stopped(tmp_path: Path, stack: Stack) -> None:
    def misuse(session: Any) -> None:
        cursor = session.connection().connection.cursor()
        # The module sends BEGIN only before a statement that starts with a verb.
        for statement in f"WITH a AS (SELECT 1) {INSERT}", "ROLLBACK":
            cursor.execute(statement)
        cursor.execute(f"WITH a AS (SELECT 1) {INSERT}")

    body = rejecting(lambda tx: tx.run_sync(misuse) if stack.is_async else misuse(tx))
    [letter] = (
        Drill(f"sqlite:{tmp_path}/db").send("orders", 1).run(stack.service(body)).dead_letters
    )

    assert sqlite3.connect(tmp_path / "db").execute(BILLS).fetchall() == []
    assert letter.reason == "interrupted"
