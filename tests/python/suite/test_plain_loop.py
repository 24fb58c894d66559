"""A default service leaves the same tables as a plain loop with a transaction for each record."""

import asyncio
from contextlib import closing

import psycopg
import pytest
from psycopg import sql
from tenure import Service

from plain_loop import with_django, with_sql, with_sqlalchemy
from plain_loop.case import EVENTS, PARTITION_COUNT, Case
from stacks import consuming
from world import Database, Topic

MODULES = with_sql, with_django, with_sqlalchemy
CASES = {
    name: each for module in MODULES for name, each in vars(module).items() if type(each) is Case
}

RELATIONS = r"""
    SELECT table_schema, table_name, array_agg(column_name::text ORDER BY ordinal_position)
    FROM information_schema.columns
    WHERE table_schema !~ '^(pg_|information_schema)' AND table_name !~ '^tenure_'
    GROUP BY 1, 2"""


def tables(db, case):
    """Returns the rows of every table and view, as a superuser sees them."""
    found = {}
    with psycopg.connect(db.admin_url) as connection:
        for schema, name, columns in connection.execute(RELATIONS).fetchall():
            kept = [sql.Identifier(each) for each in columns if each not in case.volatile]
            query = sql.SQL("SELECT ROW({})::text FROM {} ORDER BY 1")
            rows = connection.execute(
                query.format(sql.SQL(", ").join(kept), sql.Identifier(schema, name))
            )
            found[f"{schema}.{name}"] = [row for (row,) in rows]
    return found


def in_plain_loop(db, case):
    with case.application(db) as application:
        asyncio.run(application.loop(EVENTS)) if application.is_async else application.loop(EVENTS)


def in_service(db, case):
    topic = Topic(PARTITION_COUNT)
    topic.produce(EVENTS)

    async def consume(application):
        service = Service(topic.name, **topic.settings(**application.settings, **case.settings))
        service.on(topic.name, share_transactions=case.shares)(application.handler)
        async with consuming(service):
            await asyncio.to_thread(db.has_committed, len(EVENTS))

    with case.application(db) as application:
        asyncio.run(consume(application))


def outcome(run, case):
    db = Database()
    with closing(db.connection), psycopg.connect(db.admin_url, autocommit=True) as admin:
        names = db.connection.info
        admin.execute(f'GRANT CREATE ON DATABASE "{names.dbname}" TO "{names.user}"')
        admin.execute(case.administration.format(user=names.user))
        db.sql(case.schema)

        run(db, case)
        return tables(db, case)


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
def test_tables_equal_those_of_a_plain_loop(case):
    expected = outcome(in_plain_loop, case)
    assert {name: len(expected[name]) for name in case.counts} == case.counts

    assert outcome(in_service, case) == expected
