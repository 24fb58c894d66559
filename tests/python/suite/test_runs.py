"""A run keeps a pool's connection, and neither handlers nor the pool can tell."""

import psycopg
import pytest
import tenure
from psycopg_pool import ConnectionPool

from world import Topic, running

COUNT = 30
PATH = "SHOW search_path"


def handle_backlog(db, database, handler):
    topic = Topic()
    topic.produce(range(COUNT))
    service = tenure.Service(topic.name, **topic.settings(database=database))
    service.on(topic.name)(handler)

    with running(service):
        db.has_committed(COUNT)


@pytest.mark.parametrize("setup", ["RESET search_path", "SET search_path = absent, public"])
def test_each_handler_and_the_pool_get_the_search_path_of_the_pool(db, setup):
    paths = []

    def configure(connection):
        connection.execute(setup)
        connection.commit()

    def handler(_, tx: psycopg.Connection):
        paths.append(tx.execute(PATH).fetchone())
        tx.execute("SET search_path = tenant")

    with ConnectionPool(db.url, min_size=4, configure=configure) as pool:
        handle_backlog(db, pool, handler)
        paths += [pool.getconn().execute(PATH).fetchone() for _ in range(4)]

    db.sql(setup)
    assert paths == db.sql(PATH) * (COUNT + 4)


def test_reset_of_the_pool_follows_each_message(db):
    tenants = []

    def reset(connection):
        connection.execute("RESET ALL")
        connection.commit()

    def handler(_, tx: psycopg.Connection):
        tenants.extend(tx.execute("SELECT current_setting('app.tenant', true)").fetchone())
        tx.execute("SET app.tenant = 'acme'")

    with ConnectionPool(db.url, min_size=4, reset=reset) as pool:
        handle_backlog(db, pool, handler)

    assert len(tenants) == COUNT
    assert not any(tenants)


def test_read_only_mode_of_a_handler_does_not_reach_the_next_transaction(db):
    discarded_counts = []

    def handler(_, tx: psycopg.Connection):
        discarded_counts.append(pool.get_stats().get("returns_bad", 0))
        tx.execute("SET TRANSACTION READ ONLY")

    with ConnectionPool(db.url, min_size=4) as pool:
        handle_backlog(db, pool, handler)

    assert discarded_counts == [0] * COUNT


def test_each_transaction_has_the_current_isolation_level_of_its_session(db):
    levels = []
    names = ["transaction_isolation", "default_transaction_isolation"]

    def handler(_, tx: psycopg.Connection):
        levels.append([tx.execute(f"SHOW {name}").fetchone() for name in names])
        level = ["read committed", "repeatable read"][len(levels) % 2]
        tx.execute(f"SET default_transaction_isolation = '{level}'")

    handle_backlog(db, db.url, handler)

    assert [actual == default for actual, default in levels] == [True] * COUNT


def test_each_transaction_has_the_isolation_level_of_its_connection(db):
    levels = []

    def configure(connection):
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ

    def handler(_, tx: psycopg.Connection):
        levels.extend(tx.execute("SHOW transaction_isolation").fetchone())

    with ConnectionPool(db.url, min_size=4, configure=configure) as pool:
        handle_backlog(db, pool, handler)

    assert levels == ["repeatable read"] * COUNT


def test_connection_of_an_earlier_message_cannot_write_in_the_next(db):
    kept = []

    def handler(_, tx: psycopg.Connection):
        if kept:
            with pytest.raises(tenure.Error, match="has ended"):
                kept[-1].execute("SELECT 1")
        kept.append(tx)

    handle_backlog(db, db.url, handler)

    assert len(kept) == COUNT


def test_callback_follows_a_flushed_commit_although_synchronous_commit_is_off(db):
    are_flushed = []

    def handler(_, tx: psycopg.Connection):
        tx.execute("SET LOCAL synchronous_commit = off")
        [written] = tx.execute("SELECT pg_current_wal_insert_lsn()").fetchone()
        query = f"SELECT pg_current_wal_flush_lsn() > '{written}'"
        tenure.after_commit(lambda: are_flushed.append(db.value(query)))

    handle_backlog(db, db.url, handler)

    assert are_flushed == [True] * COUNT
