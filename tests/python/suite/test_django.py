"""Django's ORM."""

import asyncio
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress

import django
import psycopg
import pytest
import tenure.django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.management import CommandError, call_command
from django.db import (
    DatabaseError,
    IntegrityError,
    close_old_connections,
    connections,
    models,
    transaction,
)
from django.db.models.signals import post_save
from django.test import override_settings
from psycopg.conninfo import conninfo_to_dict
from tenure import Pause, Reject, Service
from tenure.testing import Drill

from proxy import Proxy
from stacks import AUDIT, BILLS, DEADLOCK, SCHEMA
from world import DEFAULT_PAUSES, LONG_PAUSES, SUITE, TIMEOUT, Database, Topic, eventually, running

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "file:a?mode=memory&cache=shared"}
APPS = ["tenure.django", "django.contrib.contenttypes"]
settings.configure(INSTALLED_APPS=APPS, DATABASES={"default": SQLITE})
django.setup()


class Bill(models.Model):
    id = models.IntegerField(primary_key=True)

    class Meta:
        app_label, db_table = "shop", "bills"


class Audit(models.Model):
    id = models.IntegerField(primary_key=True)

    class Meta:
        app_label, db_table = "shop", "audit"


def audit(instance, **_):
    Audit.objects.create(id=instance.id)


post_save.connect(audit, Bill)


def configure(**databases):
    # A pool belongs to its alias, whichever thread has opened it.
    for connection in connections.all():
        getattr(connection, "close_pool", connection.close)()
        del connections[connection.alias]
    connections.settings = connections.configure_settings(databases)


@pytest.fixture(autouse=True)
def close_connections():
    yield
    configure(default=SQLITE)


def postgres(url, **more):
    options = conninfo_to_dict(url)
    name = options.pop("dbname")
    return {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": options | more}


def service_of(body, topic="orders", before=None, shares=None, **keywords):
    service = Service(topic, **LONG_PAUSES | keywords)
    service.schema(SCHEMA)

    @service.on(topic, before=before, share_transactions=shares)
    def handler(order, tx: tenure.django.Connection):
        body(order)

    return service


def check_orm(database):
    configure(default=database)
    published = []

    def publish(number):
        published.append((number, transaction.get_autocommit(), Bill.objects.count()))

    def body(order):
        Bill.objects.create(id=order.value)
        transaction.on_commit(lambda: publish(order.value))

        with suppress(KeyError), transaction.atomic():
            Bill.objects.create(id=-1)
            transaction.on_commit(lambda: publish(-1))
            raise KeyError
        if order.value == 2:
            raise Reject("invalid")

    drill = Drill("default").send("orders", 1).send("orders", 2).send("orders", 3)
    report = drill.expect(BILLS, "1\n3").expect(AUDIT, "1\n3").run(service_of(body))
    assert published == [(1, True, 1), (3, True, 2)]
    assert "late writes refused: 3" in report.summary


@pytest.mark.parametrize("options", [{}, {"pool": True}], ids=["connections", "pool"])
def test_rows_signals_savepoints_and_callbacks_apply_once(db, options):
    check_orm(postgres(db.url, **options))


def test_health_check_of_a_silent_pooled_connection_is_interrupted(db):
    def body(order):
        Bill.objects.create(id=order.value)

    topic = Topic()
    with Proxy(db) as proxy:
        configure(default=postgres(proxy.url, pool=True) | {"CONN_HEALTH_CHECKS": True})
        with running(service_of(body, topic.name, **topic.settings(**DEFAULT_PAUSES))):
            proxy.check_recovery(topic)
    assert db.column(BILLS) == [1, 2]


def test_handler_is_drilled_on_sqlite():
    check_orm(SQLITE)


ON_PSYCOPG2 = """
import sys, psycopg, stacks, test_django
for name in [name for name in sys.modules if name.startswith("django.db.backends.postgresql")]:
    del sys.modules[name]
sys.modules["psycopg"] = None
test_django.check_orm(test_django.postgres(sys.argv[1]))
assert test_django.connections["default"].Database.__name__ == "psycopg2"
"""


def test_psycopg2_works_too(db):
    subprocess.run([sys.executable, "-c", ON_PSYCOPG2, db.url], cwd=SUITE, check=True)


def test_isolation_level_of_the_settings_is_used(db):
    configure(default=postgres(db.url, isolation_level=psycopg.IsolationLevel.SERIALIZABLE))

    def body(_):
        with connections["default"].cursor() as cursor:
            assert cursor.execute("SHOW transaction_isolation").fetchone() == ("serializable",)

    assert Drill("default").send("orders", 1).run(service_of(body)).committed == 1


@pytest.mark.parametrize("shares", [False, True], ids=["own", "shared"])
def test_middleware_rejects_a_record_that_violates_a_deferred_foreign_key(db, shares):
    configure(default=postgres(db.url))
    db.sql(f"""{SCHEMA}; CREATE TABLE customers (id int PRIMARY KEY);
        ALTER TABLE bills ADD FOREIGN KEY (id) REFERENCES customers DEFERRABLE INITIALLY DEFERRED;
        ALTER TABLE audit ADD UNIQUE (id) DEFERRABLE INITIALLY IMMEDIATE""")

    def body(order):
        Bill.objects.create(id=order.value)
        with pytest.raises(IntegrityError), transaction.atomic():
            Audit.objects.create(id=order.value)
        if order.value != 2:
            connections["default"].cursor().execute(f"INSERT INTO customers VALUES ({order.value})")

    topic = Topic()
    topic.produce(range(5))
    service = service_of(body, topic.name, shares=shares, **topic.settings(batch_wait="500ms"))

    @service.middleware
    @contextmanager
    def reject_violations(_):
        try:
            yield
        except IntegrityError as error:
            raise Reject("unknown customer") from error

    with running(service):
        db.has_committed(5)
    assert db.column(BILLS) == [0, 1, 3, 4]
    assert db.column("SELECT record_offset FROM tenure_dead_letter") == [2]


def ignore_error():
    with suppress(DatabaseError):
        Bill.objects.create(id=2**40)


def ignore_deadlock():
    with suppress(DatabaseError), transaction.atomic():
        connections["default"].cursor().execute(DEADLOCK)


def commit_durably():
    with transaction.atomic(durable=True):
        pass


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        (lambda: transaction.set_rollback(True), "must not end its transaction"),
        (lambda: connections["default"].connect(), "remove the code that reconnects"),
        (lambda: connections["default"].connection.close(), "08006"),
        (ignore_deadlock, "40P01"),
        (ignore_error, r"nested atomic\(\) block"),
        (transaction.commit, "forbidden when an 'atomic' block is active"),
        (commit_durably, "durable atomic block cannot be nested"),
        (lambda: connections["default"].cursor().execute("COMMIT"), "must not send COMMIT"),
        (lambda: Bill.objects.using("other").create(id=1), "writes to the database 'other'"),
    ],
)
def test_faulty_handler_commits_nothing_and_runs_no_callback(db, fault, error):
    configure(default=postgres(db.url), other=SQLITE)
    published = []

    def body(_):
        Bill.objects.create(id=1)
        transaction.on_commit(lambda: published.append(1))
        fault()

    with pytest.raises(AssertionError, match=error):
        Drill("default").send("orders", 1).run(service_of(body))
    assert db.sql(BILLS) == published == []
    assert db.value("SELECT next_offset FROM tenure_fence") == 0


def consume(db, body, count, middleware=None, **keywords):
    topic = Topic()
    topic.produce(range(count))
    service = service_of(body, topic.name, **topic.settings(batch_wait="500ms", **keywords))
    if middleware:
        service.middleware(contextmanager(middleware))

    with running(service):
        db.has_committed(count)


def test_habitual_closing_keeps_the_transaction_and_the_connections(db):
    configure(default=postgres(db.url), replica=postgres(db.url))
    used = {"default": set(), "replica": set()}

    def body(order):
        for alias, found in used.items():
            Bill.objects.using(alias).count()
            found.add(connections[alias].connection)

        close_old_connections()
        Bill.objects.create(id=order.value)
        connections["default"].close()
        transaction.on_commit(close_old_connections)

    consume(db, body, 6, connections_max=2)
    assert db.column(BILLS) == list(range(6))
    assert len(used["default"]) == len(used["replica"]) == 1


@override_settings(DEBUG=True)
def test_each_call_starts_with_an_empty_query_log(db):
    configure(default=postgres(db.url))
    logs = []

    def body(order):
        logs.append(connections["default"].queries)
        Bill.objects.create(id=order.value)
        assert connections["default"].queries

    consume(db, body, 3, shares=True)
    assert logs == [[], [], []]


class ReplicaRouter:
    def db_for_read(self, *_, **__):
        return "replica"


@pytest.mark.parametrize("shares", [False, True], ids=["own", "shared"])
@override_settings(DATABASE_ROUTERS=[ReplicaRouter()])
def test_read_from_another_alias_is_reported_once_if_the_transaction_is_shared(db, caplog, shares):
    configure(default=postgres(db.url), replica=postgres(db.url))
    consume(db, lambda _: Bill.objects.count(), 3, shares=shares)
    assert caplog.text.count("from the database 'replica' (routers: ReplicaRouter)") == shares


@pytest.mark.parametrize("pool", [False, True], ids=["connections", "pool"])
@pytest.mark.parametrize("shares", [False, True], ids=["own", "shared"])
@override_settings(TENANT_LIMIT_SET_CALLS=True)
def test_tenant_applies_to_its_own_call_and_callbacks_only(db, shares, pool):
    engine = {"ENGINE": "django_tenants.postgresql_backend"}
    configure(default=postgres(db.url, pool=pool) | engine)
    with psycopg.connect(db.admin_url) as admin:
        for schema in "acme", "globex":
            admin.execute(f"CREATE SCHEMA {schema} AUTHORIZATION {db.connection.info.user}")
    for schema in "acme", "globex", "public":
        db.sql(f"SET search_path = {schema}; {SCHEMA}")
    schemas = ["acme", "acme", None, "globex", "globex", "globex", None, "acme"]

    def body(order):
        schema, database = schemas[order.value], connections["default"]
        if schema and database.schema_name != schema:
            database.set_schema(schema, include_public=False)

        Bill.objects.create(id=order.value)
        transaction.on_commit(lambda: Audit.objects.create(id=order.value + 10))
        tenure.after_commit(lambda: Audit.objects.create(id=order.value + 20))
        if order.value == 4:
            raise Reject("invalid")

    consume(db, body, len(schemas), shares=shares)
    for schema, ids in {"acme": [0, 1, 7], "globex": [3, 5], "public": [2, 6]}.items():
        db.sql(f"SET search_path = {schema}")
        assert db.column(BILLS) == ids
        assert db.column(AUDIT) == [id + step for step in (0, 10, 20) for id in ids]


def test_callback_of_middleware_follows_that_of_its_handler(db):
    configure(default=postgres(db.url))
    calls = []

    def note_end(_):
        yield
        transaction.on_commit(lambda: calls.append("middleware"))

    consume(db, lambda _: transaction.on_commit(lambda: calls.append("handler")), 2, note_end)
    assert calls == ["handler", "middleware"] * 2


def test_handler_and_before_step_reconnect(db):
    configure(default=postgres(db.url, application_name="service"))
    topic = Topic()
    service = service_of(
        lambda order: Bill.objects.create(id=order.before),
        topic.name,
        lambda _: Bill.objects.count(),
        **topic.settings(),
    )

    with running(service):
        for count in 1, 2:
            topic.produce([0])
            db.has_committed(count)
            db.sql(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
                "WHERE application_name = 'service' AND datname = current_database()"
            )
    assert db.column(BILLS) == [0, 1]


def test_one_closed_connection_renews_those_of_all_before_steps(db):
    configure(default=postgres(db.url, application_name="steps"))
    topic = Topic()
    service = Service(topic.name, **topic.settings())
    service.schema(SCHEMA)
    failures = []

    def look_up(_):
        # The steps of a batch overlap, and so run in several threads.
        time.sleep(0.1)
        try:
            Bill.objects.count()
        except DatabaseError as error:
            failures.append(error)
            raise

    @service.on(topic.name, before=look_up, concurrency=8)
    def handler(order, tx: tenure.django.Connection):
        Bill.objects.create(id=order.value)

    with running(service):
        topic.produce([1, 2, 3, 4])
        db.has_committed(4)
        terminated = db.column(
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity "
            "WHERE application_name = 'steps' AND datname = current_database()"
        )
        topic.produce([0])
        db.has_committed(5)
        topic.produce([5, 6, 7, 8])
        db.has_committed(9)

    assert len(terminated) > 2
    assert len(failures) <= 1


@pytest.mark.parametrize(
    ("database", "alias", "error"),
    [
        (SQLITE | {"AUTOCOMMIT": False}, "default", "AUTOCOMMIT to False"),
        (SQLITE, "sqlite::memory:", "pass one of 'default'"),
        ({"ENGINE": "django.db.backends.dummy"}, "default", "use PostgreSQL or SQLite"),
    ],
)
def test_unusable_database_is_refused_at_startup(database, alias, error):
    configure(default=database)
    with pytest.raises(TypeError, match=error):
        Drill(alias).send("orders", 1).run(service_of(print))


def test_orm_beside_another_driver_is_reported_as_unfenced(db, caplog):
    service = Service("billing")

    @service.on("orders")
    def handler(_, tx: psycopg.Connection): ...

    Drill(db.url).send("orders", 1).run(service)
    assert "Django's ORM is not fenced" in caplog.text


without_brokers = service_of(print)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ([], "set TENURE_SERVICE"),
        (["test_django.SQLITE"], "not a tenure.Service"),
        (["test_django.without_brokers"], "set KAFKA_BOOTSTRAP"),
    ],
)
def test_command_reports_why_it_cannot_run(arguments, error):
    with pytest.raises(CommandError, match=error):
        call_command("runtenure", *arguments)


@pytest.mark.parametrize("is_async", [False, True])
def test_closed_connection_is_renewed_for_a_handler_without_tx(db, is_async):
    def store(order):
        Audit.objects.get_or_create(id=order.value)

    async def store_async(order):
        await Audit.objects.aget_or_create(id=order.value)

    configure(default=postgres(db.url, application_name="orm"))
    # The thread of async code outlives a test, and keeps its settings.
    asyncio.run(sync_to_async(configure)(**connections.settings))
    db.sql(SCHEMA)
    topic = Topic()
    service = Service(topic.name, **topic.settings())
    service.on(topic.name)(store_async if is_async else store)

    with running(service):
        topic.produce([1])
        db.reaches("SELECT count(*) FROM audit", 1)
        db.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
            "WHERE datname = current_database() AND application_name = 'orm'"
        )
        topic.produce([2])
        db.reaches("SELECT count(*) FROM audit", 2)


@pytest.mark.parametrize("options", [{}, {"pool": {"max_size": 8}}], ids=["direct", "pool"])
def test_parallel_keys_keep_their_own_transactions_and_hooks(
    db: Database, options: dict[str, object]
) -> None:
    configure(default=postgres(db.url, **options))
    topic = Topic()
    topic.produce({"customer": customer} for customer in "abc")
    together = threading.Barrier(3, timeout=TIMEOUT)
    is_up = threading.Event()
    is_paused = threading.Event()
    committed: list[int] = []
    service = Service(topic.name, **topic.settings())
    service.schema(SCHEMA)

    @service.on(topic.name, parallel_keys=3)
    def handler(order: tenure.Message[dict], tx: tenure.django.Connection) -> None:
        Bill.objects.create(id=order.offset)
        transaction.on_commit(lambda: committed.append(order.offset))
        if not is_paused.is_set():
            together.wait()

        if order.offset == 0 and not is_up.is_set():
            is_paused.set()
            raise Pause(0.05)

    with running(service):
        eventually(lambda: sorted(committed), lambda found: found == [1, 2])
        assert db.column(BILLS) == db.column(AUDIT) == [1, 2]

        is_up.set()
        db.has_committed(3)

    assert db.column(BILLS) == db.column(AUDIT) == sorted(committed) == [0, 1, 2]
