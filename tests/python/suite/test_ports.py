"""What an existing consumer brings along: global sessions, tests and management commands."""

import asyncio
import inspect
import json
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import contextmanager, suppress

import asyncpg
import flask
import psycopg
import pytest
import tenure
import tenure.testing
from flask_sqlalchemy import SQLAlchemy
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import dict_row
from sqlalchemy import Column, Integer, create_engine, event, insert, text
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from tenure import Message, Reject, Service
from tenure.testing import Drill, Published

import stacks
from stacks import AUDIT, BILLS, SCHEMA, Audit, Bill
from world import LONG_PAUSES, SUITE, TIMEOUT, Topic, running

SYNC, ASYNC = stacks.SESSIONS[0], stacks.SESSIONS[3]


def drill(database, *values):
    result = Drill(database)
    for value in values:
        result.send("orders", value)
    return result


def service_of(body, database, before=None):
    service = Service("billing", database=database, **LONG_PAUSES)
    service.schema(SCHEMA)

    @service.on("orders", before=before)
    def handler(order, tx: Session):
        body(order, tx)

    return service


def next_line():
    return f"{__file__}:{inspect.currentframe().f_back.f_lineno + 1}"


@pytest.fixture
def engine(db):
    engine = SYNC.engine(db)
    yield engine
    engine.dispose()


@pytest.fixture
def session(engine):
    session = scoped_session(sessionmaker(engine))
    yield session
    session.remove()


class Site:
    """A Flask application from a factory."""

    def __init__(self, url, **config):
        self.db = orm = SQLAlchemy()
        self.Bill = type(
            "Bill",
            (orm.Model,),
            {"__tablename__": "bills", "id": Column(Integer, primary_key=True)},
        )
        self.app = self.new_app(url, **config)

    def new_app(self, url, **config):
        app = flask.Flask("site")
        app.config.update(config, SQLALCHEMY_DATABASE_URI=url)
        self.db.init_app(app)
        return app


def alchemy_url(db):
    return "postgresql+psycopg:" + db.url.partition(":")[2]


# Global sessions


@pytest.mark.parametrize("replacement", ["session", "url"])
def test_scoped_session_is_the_fenced_one(db, session, replacement):
    query = type("Model", (), {"query": session.query_property(lambda _, session: session)})

    def body(order, tx):
        assert session() is query.query is tx
        try:
            session.add(Bill(id=order.value))
            session.commit()
            if order.value == 2:
                raise Reject("invalid")
        finally:
            session.remove()

    database = session if replacement == "session" else db.url
    report = drill(database, 1, 2, 3).expect(BILLS, "1\n3").run(service_of(body, session))
    assert (len(report.dead_letters), report.unfenced_writes) == (1, [])

    session.add(Bill(id=4))
    session.commit()
    assert db.column(BILLS) == [1, 3, 4]


def test_async_scoped_session_is_the_fenced_one_in_child_tasks_until_the_call_ends(db):
    async def main():
        engine = ASYNC.engine(db)
        session = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
        service, ended, late = Service("billing", database=session), asyncio.Event(), []
        service.schema(SCHEMA)

        async def store(number):
            await session.execute(insert(Bill).values(id=number))
            await session.commit()
            await session.remove()

        async def store_late():
            await ended.wait()
            await store(-1)

        @service.on("orders")
        async def handler(order, tx: AsyncSession):
            await asyncio.create_task(store(order.value))
            late.append(asyncio.create_task(store_late()))

        await drill(session, 1, 2).run_async(service)
        ended.set()
        errors = await asyncio.gather(*late, return_exceptions=True)
        await engine.dispose()
        return errors

    errors = asyncio.run(main())
    assert errors and all("closed" in str(error) for error in errors)
    assert db.column(BILLS) == [1, 2]


@pytest.mark.parametrize(
    "write",
    [lambda tx: tx.add(Bill(id=2)), lambda tx: tx.execute(text("INSERT INTO bills VALUES (2)"))],
    ids=["pending", "executed"],
)
def test_writes_that_remove_would_discard_are_not_committed(db, session, write):
    def body(_order, _tx):
        session.add(Bill(id=1))
        session.commit()
        write(session)
        session.remove()

    with pytest.raises(AssertionError, match=r"uncommitted writes.*call commit\(\) before"):
        drill(session, 1).run(service_of(body, session))
    assert db.column(BILLS) == []


def test_middleware_and_listeners_share_the_fenced_session(session):
    service = service_of(lambda order, tx: tx.info.update(id=order.value), session)
    committed = []
    event.listen(session, "after_commit", lambda _: committed.append(session.info["id"]))

    @service.middleware
    @contextmanager
    def audit(invocation):
        session.execute(insert(Audit).values(id=invocation.messages[0].value))
        yield
        session.add(Bill(id=invocation.messages[0].value))

    drill(session, 1, 2).expect(AUDIT, "1\n2").expect(BILLS, "1\n2").run(service)
    assert committed == [1, 2]


def test_steps_and_callbacks_get_ordinary_sessions_that_are_removed(db, engine, session):
    used = []

    def count(_=None):
        used.append(session())
        return session.query(Bill).count()

    def body(order, _):
        session.add(Bill(id=order.before))
        tenure.after_commit(count)

    drill(session, 0, 0).expect(BILLS, "0\n1").run(service_of(body, session, before=count))
    assert len(set(used)) == len(used) >= 4
    assert not any(each.in_transaction() for each in used)


@pytest.mark.parametrize("form", ["db", "db.session", "app"])
def test_flask_session_is_the_fenced_one_in_a_new_application_context(db, form):
    site, calls, teardowns = Site(alchemy_url(db)), [], []
    site.app.teardown_appcontext(lambda _: teardowns.append(flask.g.get("number")))
    database = {"db": site.db, "db.session": site.db.session, "app": site.app}[form]

    def note():
        calls.append((flask.current_app.name, site.Bill.query.count()))

    def body(order, tx):
        assert site.db.session() is site.Bill.query.session is tx
        assert "number" not in flask.g
        flask.g.number = order.value

        with site.app.app_context():
            site.db.session.add(site.Bill(id=order.value))
            site.db.session.commit()
        assert site.Bill.query.filter_by(id=order.value).one()
        tenure.after_commit(note)
        if order.value == 2:
            raise Reject("invalid")

    service = service_of(body, database, before=lambda _: site.Bill.query.count())
    assert drill(database, 1, 2, 3).expect(BILLS, "1\n3").run(service).unfenced_writes == []
    assert calls == [("site", 1), ("site", 2)]
    assert {1, 2, 3} <= set(teardowns)


@pytest.mark.parametrize("shares", [False, True], ids=["own", "shared"])
def test_running_flask_service_stores_and_announces_each_record_once(db, shares):
    site, topic, announced = Site(alchemy_url(db)), Topic(3), []
    service = Service(topic.name, database=site.db, **topic.settings())
    service.schema(SCHEMA)

    @event.listens_for(site.db.session, "after_commit")
    def announce(_):
        announced.append(site.db.session.info["id"])

    @service.on(topic.name, share_transactions=shares)
    def handler(order, tx: Session):
        site.db.session.info["id"] = order.value
        site.db.session.add(site.Bill(id=order.value))
        site.db.session.commit()
        if order.value % 10 == 9:
            raise Reject("invalid")

    topic.produce(range(30))
    with running(service):
        db.has_committed(30)
    assert db.column(BILLS) == sorted(announced) == [n for n in range(30) if n % 10 != 9]


def test_flask_handler_reads_another_bind_but_cannot_write_it():
    site = Site("sqlite://", SQLALCHEMY_BINDS={"other": "sqlite://"})

    class Rate(site.db.Model):
        __bind_key__ = "other"
        id = Column(Integer, primary_key=True)

    with site.app.app_context():
        site.db.create_all()
        site.db.session.add(Rate(id=7))
        site.db.session.commit()

    def read(_, tx):
        tx.add(site.Bill(id=Rate.query.one().id))

    drill(site.db, 1).expect(BILLS, "7").run(service_of(read, site.db))
    with pytest.raises(AssertionError, match="SQLALCHEMY_BINDS"):
        drill(site.db, 1).run(service_of(lambda _, tx: tx.add(Rate(id=8)), site.db))


def test_one_of_several_flask_applications_is_selected_by_its_context():
    site = Site("sqlite://")
    second = site.new_app("sqlite://")
    service = service_of(lambda order, tx: tx.add(site.Bill(id=order.value)), site.db)

    with pytest.raises(TypeError, match=r"2 applications.*app_context"):
        drill(site.db, 1).run(service)
    with second.app_context():
        drill(site.db, 1).run(service)
        assert site.Bill.query.count() == 1


def test_unsupported_database_is_told_to_be_the_global_session():
    with pytest.raises(TypeError, match=r"Flask-SQLAlchemy's `db` or a scoped_session"):
        service_of(print, sessionmaker()).dead_letters()


def test_write_on_another_connection_is_reported_once_for_each_place(db, engine, session, caplog):
    places = {}

    def body(order, tx):
        tx.add(Bill(id=order.value))
        session.execute(text("SELECT 'INSERT INTO bills' FROM audit FOR UPDATE"))
        session.add(Audit(id=order.value))
        places["INSERT INTO audit"] = next_line()
        session.commit()
        with engine.begin() as other:
            places["UPDATE audit"] = next_line()
            other.execute(text("WITH a AS (UPDATE audit a SET id = id RETURNING 1) TABLE a"))
        session.remove()
        tenure.after_commit(write_outside)

    def write_outside(_=None):
        with engine.begin() as other:
            other.execute(text("DELETE FROM audit WHERE id < 0"))

    service = service_of(body, session.session_factory, before=write_outside)
    report = drill(engine, 1, 2).run(service)

    expected = [f"{write} at {place}" for write, place in places.items()]
    warnings = [each for each in caplog.messages if "not fenced" in each]
    assert report.unfenced_writes == expected
    assert all(f"unfenced write: {each}" in report.summary for each in expected)
    assert all(each in warning for each, warning in zip(expected, warnings, strict=True))
    assert len(db.column(AUDIT)) > 2

    with pytest.raises(AssertionError, match="unfenced write: INSERT INTO audit"):
        drill(engine, 3).expect(AUDIT, "").run(service)


def test_async_write_on_another_connection_is_reported_with_its_place(db):
    async def main():
        engine, service, places = ASYNC.engine(db), Service("billing"), []
        service.schema(SCHEMA)

        @service.on("orders")
        async def handler(order, tx: AsyncSession):
            async with AsyncSession(engine) as other:
                other.add(Audit(id=order.value))
                places.append(next_line())
                await other.commit()

        report = await drill(engine, 1).run_async(service)
        await engine.dispose()
        assert report.unfenced_writes == [f"INSERT INTO audit at {places[0]}"]

    asyncio.run(main())


# Tests


def test_drill_inside_a_sqlalchemy_transaction_is_refused(db, engine, session):
    db.sql(SCHEMA)
    service = service_of(lambda _order, _tx: None, session)

    with engine.begin() as connection, pytest.raises(tenure.Error, match=r"the engine.*Capture"):
        drill(sessionmaker(connection), 1).run(service)

    session.execute(insert(Bill).values(id=1))
    with pytest.raises(tenure.Error, match=r"commit the session.*Capture"):
        drill(session, 1).run(service)

    session.commit()
    assert session.query(Bill).count() == drill(session, 1).run(service).committed == 1


def publisher():
    service = Service("billing")
    service.publishes("invoices")
    return service


HEADERS = [("type", b"billed"), ("empty", None)]
RECORDS = [Published("invoices", b"c3", b"1", HEADERS), Published("invoices", None, None, [])]


@pytest.mark.parametrize("library", ["psycopg", "session", "scoped", "psycopg2"])
def test_handler_is_called_directly_on_a_database_without_an_outbox(db, engine, session, library):
    service, calls = publisher(), []
    tx = {
        "psycopg": lambda: psycopg.connect(db.url, row_factory=dict_row),
        "session": lambda: Session(engine),
        "scoped": lambda: session,
        "psycopg2": lambda: stacks.SESSIONS[1].engine(db).connect(),
    }[library]()

    def bill(order, tx):
        with tx.transaction() if library == "psycopg" else tx.begin():
            service.publish(tx, "invoices", order.key, order.value, headers=HEADERS)
            savepoint = tx.transaction() if library == "psycopg" else tx.begin_nested()
            with suppress(KeyError), savepoint:
                service.publish(tx, "invoices", "undone", 0)
                raise KeyError
            service.publish(tx, "invoices", None, None)
        tenure.after_commit(lambda: calls.append("callback"))

    for _ in range(2):
        with tenure.testing.Capture(tx) as capture:
            bill(Message(1, key=b"c3"), tx)
            calls.append("returned")
        assert capture.published == RECORDS
        tx.rollback()

    tx.close()
    assert calls == ["returned", "callback"] * 2


@pytest.mark.parametrize("library", ["asyncpg", "psycopg", "session"])
def test_async_handler_is_called_directly(db, library):
    service, calls = publisher(), []

    async def call_back():
        calls.append(1)

    async def main():
        engine = ASYNC.engine(db)
        connect = {"asyncpg": asyncpg.connect, "psycopg": psycopg.AsyncConnection.connect}
        tx = await connect[library](db.url) if library in connect else AsyncSession(engine)

        with pytest.raises(TypeError, match="async with"), tenure.testing.Capture(tx):
            pass
        async with tenure.testing.Capture(tx) as capture:
            await service.publish_async(tx, "invoices", "c3", 1, headers=HEADERS)
            await service.publish_async(tx, "invoices", None, None)
            tenure.after_commit(call_back)

        await tx.close()
        await engine.dispose()
        return capture.published

    assert (asyncio.run(main()), calls) == (RECORDS, [1])


def test_capture_runs_no_callback_after_an_exception():
    calls = []
    with pytest.raises(Reject), tenure.testing.Capture() as capture:
        tenure.after_commit(lambda: calls.append(1))
        raise Reject("invalid")

    assert calls == []
    with pytest.raises(ValueError, match="without an exception"):
        _ = capture.published
    with pytest.raises(tenure.Error, match="only a running handler"):
        tenure.after_commit(print)


def test_capture_on_sqlite_names_the_alternative():
    for tx in sqlite3.connect(":memory:"), Session(create_engine("sqlite://")):
        with pytest.raises(TypeError, match="requires PostgreSQL"), tenure.testing.Capture(tx):
            pass
        tx.close()


def test_topic_is_not_declared_outside_of_tests(db):
    with tenure.testing.Capture(db.connection):
        pass
    with pytest.raises(psycopg.errors.UndefinedObject, match="start the service once"):
        publisher().publish(db.connection, "invoices", "c3", 1)


# Django


@pytest.fixture
def django_admin(tmp_path):
    """Runs a command in the project `ported`. A URL of None selects SQLite."""
    shutil.copytree(SUITE / "ported", tmp_path / "ported")

    def run(url, *arguments, **more):
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "ported.db"}
        if url:
            options = conninfo_to_dict(url)
            name = options.pop("dbname")
            database = {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": options}

        ended = subprocess.run(
            [sys.executable, "-m", "django", *arguments, "--settings=ported.settings"],
            env=os.environ | {"DATABASE": json.dumps(database | more)},
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout + ended.stderr

    return run


@pytest.mark.parametrize("migrates", [True, False], ids=["migrations", "no-migrations"])
def test_django_tests_publish_call_handlers_and_drill(db, django_admin, migrates):
    name = conninfo_to_dict(db.url)["dbname"]
    output = django_admin(db.admin_url, "test", TEST={"NAME": f"test_{name}", "MIGRATE": migrates})
    assert "Ran 5 tests" in output


OUTBOXES = "SELECT count(*) FROM pg_class WHERE relname = 'tenure_outbox'"


def test_migration_gives_the_outbox_no_default_privileges(db, django_admin):
    db.sql("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC")
    django_admin(db.url, "migrate", "tenure")

    assert not db.value("SELECT has_table_privilege('public', 'tenure_outbox', 'INSERT')")


def test_migration_creates_the_outbox_and_its_reverse_drops_nothing(db, django_admin):
    django_admin(db.url, "migrate", "tenure")
    assert db.value(OUTBOXES) == 1

    db.sql("INSERT INTO tenure_outbox_topic VALUES ('billing', 'invoices', 1000)")
    publisher().publish(db.connection, "invoices", "c3", 1)
    django_admin(db.url, "migrate", "tenure", "zero")
    assert db.value("SELECT count(*) FROM tenure_outbox") == 1


@pytest.mark.parametrize("schema", ["public", "private"])
def test_migration_leaves_the_outbox_of_another_role_alone(db, django_admin, schema):
    command = [os.environ["TENURE_BIN"], "sink", "sql", "postgres", "--outbox"]
    with psycopg.connect(db.admin_url) as admin:
        admin.execute(f"CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}")
        admin.execute(subprocess.check_output(command))

    versions = "SELECT oid, xmin::text FROM pg_proc WHERE starts_with(proname, 'tenure') ORDER BY 1"
    before = db.sql(versions)
    assert "skips" not in django_admin(db.url, "migrate", "tenure")
    assert (db.sql(versions), db.value(OUTBOXES)) == (before, 1)


def test_migration_passes_for_a_role_that_may_not_create_tables(db, django_admin):
    with psycopg.connect(db.admin_url) as admin:
        role = db.value("SELECT current_user")
        admin.execute(f"""REVOKE CREATE ON SCHEMA public FROM {role};
            CREATE TABLE django_migrations (id serial, app text, name text, applied timestamptz);
            GRANT ALL ON django_migrations, django_migrations_id_seq TO {role}""")

    assert "skips the outbox" in django_admin(db.url, "migrate", "tenure")
    assert db.column("SELECT app FROM django_migrations") == ["tenure"]
    assert db.value(OUTBOXES) == 0


def test_migration_passes_on_sqlite(django_admin):
    assert "tenure.0001_outbox... OK" in django_admin(None, "migrate", "tenure")
