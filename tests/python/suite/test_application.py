"""A service inside an application: startup, settings, migrations, logs and traces."""

import asyncio
import gc
import json
import logging
import os
import re
import socket
import sqlite3
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager, suppress
from datetime import timedelta
from pathlib import Path

import psycopg
import pytest
import tenure
from opentelemetry import baggage, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import Session
from tenure import Reject, Service
from tenure.testing import Drill

import stacks
from stacks import BILLS, Bill
from world import TIMEOUT, Topic, cli, eventually, free_address, request, running

OWN_CONNECTIONS = [stacks.PSYCOPG, stacks.ASYNCPG, stacks.CORE]


def storing(stack, *arguments, **settings):
    async def body(order, tx):
        await stack.sql(tx, f"INSERT INTO bills VALUES ({order.value})")

    return stack.service(body, *arguments, **settings)


def store_one(stack, url):
    assert Drill(url).send("orders", 1).run(storing(stack)).committed == 1


def test_background_block_begins_without_a_coordinator_but_not_with_a_wrong_setting(db):
    topic = Topic()
    settings = topic.settings(coordinators=free_address(), startup_timeout="1ms")
    service = storing(stacks.ASYNCPG, db.url, topic.name, **settings)

    async def serve(seconds):
        async with service.in_background():
            assert not service.ready
            await asyncio.sleep(seconds)

    asyncio.run(serve(0))

    service.schema("CREATE TABEL")
    with pytest.raises(tenure.Error, match="syntax error"):
        asyncio.run(serve(TIMEOUT / 2))


def test_failure_in_the_background_is_reported_and_logged_again(db, caplog, monkeypatch):
    monkeypatch.setattr("tenure._service.STARTUP_GRACE_SECONDS", 0)
    monkeypatch.setattr("tenure._service.FAILURE_LOG_SECONDS", 0.05)
    topic = Topic()
    service = storing(stacks.ASYNCPG, db.url, topic.name, **topic.settings())
    service.schema("SET statement_timeout = '50ms'; SELECT pg_sleep(3600)")

    async def main():
        async with service.in_background():
            assert service.failure is None
            await asyncio.to_thread(eventually, lambda: caplog.text.count("has stopped") > 1)
            assert "to a migration" in str(service.failure)

    with pytest.raises(tenure.Error, match="to a migration"):
        asyncio.run(main())


def test_denied_topic_does_not_count_as_missing(db, caplog):
    service = storing(stacks.ASYNCPG, db.url, "forbidden", **Topic().settings())

    async def main():
        async with service.in_background():
            await asyncio.to_thread(eventually, lambda: "topic forbidden" in caplog.text)

    # A slow start awaits the ACL instead of failing.
    with suppress(tenure.Error):
        asyncio.run(main())
    assert "Kafka denies access to topic forbidden" in caplog.text
    assert "does not exist" not in caplog.text


@pytest.mark.parametrize("stack", [stacks.PSYCOPG_POOL, stacks.ASYNCPG_POOL, stacks.CORE], ids=str)
def test_settings_of_a_script_end_with_it(db, stack):
    async def main():
        async with stack.database(db) as database:
            service = storing(stack, database)
            service.schema("SELECT set_config('search_path', '', false); SET app.tenant = 'a'")
            service.schema("INSERT INTO audit SELECT length(current_setting('app.tenant', true))")
            assert await service.dead_letters_async() == []

    asyncio.run(main())
    assert db.column(stacks.AUDIT) in ([0], [None])


def test_block_starts_after_the_checks_and_reports_readiness_and_metrics(db, caplog):
    topic = Topic()
    topic.produce([1])
    other_worker = socket.create_server(("127.0.0.1", 0))
    address = other_worker.getsockname()
    settings = topic.settings(http_listen="{}:{}".format(*address))
    service = storing(stacks.ASYNCPG, db.url, topic.name, **settings)

    def is_listening():
        with socket.socket() as client:
            return client.connect_ex(address) == 0

    async def main():
        assert not service.ready
        async with service:
            assert db.sql("SELECT * FROM tenure_dead_letter") == []
            await asyncio.to_thread(db.has_committed, 1)
            assert service.ready
            assert f'group="{topic.name}"' in service.metrics()

            other_worker.close()
            await asyncio.to_thread(eventually, is_listening)
        assert not service.ready

    asyncio.run(main())
    assert "another process listens on TENURE_HTTP_LISTEN" in caplog.text


def test_failed_start_raises_from_the_block_and_is_logged_by_a_forgotten_task(caplog):
    service = storing(stacks.PSYCOPG, "postgres://127.0.0.1/billing")

    async def main():
        task = asyncio.create_task(service.run_async())
        await asyncio.wait([task])
        assert "the service has stopped: no Kafka brokers are set" in caplog.text
        task.exception()

        with pytest.raises(tenure.Error, match="set KAFKA_BOOTSTRAP"):
            async with service:
                pytest.fail("the block ran")

    asyncio.run(main())


def test_script_for_the_administrator_is_raised_but_not_logged(db, caplog):
    role = f"role_{conninfo_to_dict(db.url)['dbname']}"
    with psycopg.connect(db.admin_url, autocommit=True) as admin:
        admin.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'secret'")

    topic, url = Topic(), make_conninfo(db.url, user=role, password="secret")
    service = storing(stacks.PSYCOPG, url, topic.name, **topic.settings())
    with pytest.raises(tenure.Error, match="GRANT SELECT"):
        asyncio.run(asyncio.wait_for(service.run_async(), TIMEOUT))

    assert "Have an administrator run this SQL: (see the exception)" in caplog.text
    assert "GRANT" not in caplog.text


def test_cancelled_start_leaves_nothing_running(db):
    topic = Topic()
    service = storing(
        stacks.ASYNCPG, db.url, topic.name, **topic.settings(coordinators=free_address())
    )

    async def main():
        for _ in range(2):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.3), service:
                    pass
            assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_start_that_is_cancelled_in_its_first_statement_closes_its_connection(db, recwarn):
    # The first statement calls this function, to detect a pooler.
    db.sql("CREATE FUNCTION pg_backend_pid() RETURNS int RETURN (SELECT 0 FROM pg_sleep(30))")
    name = db.value("SELECT current_database()")
    db.sql(f"ALTER ROLE CURRENT_USER IN DATABASE {name} SET search_path = public, pg_catalog")
    sleeping = "SELECT pid FROM pg_stat_activity WHERE usename = user AND wait_event = 'PgSleep'"
    topic = Topic()
    service = storing(stacks.ASYNCPG, db.url, topic.name, **topic.settings())

    async def main():
        start = asyncio.create_task(service.run_async())
        await asyncio.to_thread(eventually, lambda: db.sql(sleeping))

        start.cancel()
        with pytest.raises(asyncio.CancelledError):
            await start
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())
    gc.collect()
    assert not [each for each in recwarn if "unclosed connection" in str(each.message)]


def test_kafka_properties_and_consumer_settings_are_taken_from_code(db, monkeypatch):
    topic = Topic(3)
    monkeypatch.setenv("KAFKA_BOOTSTRAP", free_address())
    service = Service.from_env(
        topic.name,
        database_url=db.url,
        coordinators=request("coordinator"),
        kafka_config=topic.client | {"enable.partition.eof": None, "check.crcs": True},
        labels={"release": "r42"},
        client_name="billing-7",
        takeover="fence",
        partitions_max=2,
        weight=3,
        instance_id="billing-7",
        returning_within=timedelta(minutes=5),
    )

    @service.on(topic.name)
    def handler(_, tx: psycopg.Connection): ...

    with running(service):
        db.reaches("SELECT count(*) FROM tenure_fence", 2)

    [member] = json.loads(cli(f"members {topic.name} -o json"))["members"]
    assert (member["client"], member["labels"]) == ("billing-7", {"release": "r42"})
    assert member["returning_within_ms"] > 0
    assert db.value("SELECT count(*) FROM tenure_fence") == 2


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"kafka_config": {"sasl.password": "s3cret", "sasl.pasword": "s3cret"}}, "sasl.pasword"),
        ({"kafka_config": {"sasl.password": b"s3cret"}}, "sasl.password must be a string"),
        ({"kafka_config": "sasl.password=s3cret"}, "name of a file, not its content"),
        ({"kafka_bootstrap": {"sasl.password": "s3cret"}}, "cannot be a mapping"),
        ({"token_file": "s3cret"}, "TENURE_TOKEN_FILE: no such file"),
        ({"certificate": __file__, "key": "s3cret"}, "TENURE_KEY: no such file"),
        ({"takeover": "never"}, "neither lease nor fence"),
    ],
)
def test_invalid_setting_is_named_without_its_secret(db, settings, error):
    with pytest.raises((TypeError, tenure.Error), match=error) as raised:
        Service("billing", authority=conninfo_to_dict(db.url)["sslrootcert"], **settings)
    assert "s3cret" not in str(raised.value)


@pytest.mark.parametrize("stack", OWN_CONNECTIONS, ids=repr)
def test_url_is_read_as_in_rust(db, stack, monkeypatch):
    given, password = conninfo_to_dict(db.url), "k#x7Tq*w2/Zr9sV"
    role = f"role_{given['dbname']}"
    with psycopg.connect(db.admin_url, autocommit=True) as admin:
        admin.execute(f"CREATE ROLE {role} LOGIN PASSWORD '{password}' IN ROLE {given['user']}")

    monkeypatch.setenv("SSL_CERT_FILE", given["sslrootcert"])
    hosts = f"{free_address()},{given['host']}:{given['port']}"
    options = "sslmode=verify-full&pgbouncer=true&keepalives_retries=3&application_name=a%20b+c"
    store_one(stack, f"postgres://{role}:{password}@{hosts}/{given['dbname']}?{options}")


@pytest.mark.parametrize("stack", OWN_CONNECTIONS, ids=repr)
@pytest.mark.parametrize(
    "password", ["s3cret@s3cret/s3cret", "s3cret/s3cret?s3cret=s3cret", "s3cret%ff"]
)
def test_ambiguous_password_is_refused_at_once_and_not_printed(stack, password):
    with pytest.raises(tenure.Error, match=r"DATABASE_URL.*(%40|percent-encoded)") as raised:
        store_one(stack, f"postgres://billing:{password}@127.0.0.1:1/billing")
    assert "s3cret" not in str(raised.value)


@pytest.mark.parametrize("stack", OWN_CONNECTIONS, ids=repr)
def test_mistyped_sslmode_is_no_outage(db, stack):
    with pytest.raises(tenure.Error, match="sslmode must be one of"):
        store_one(stack, f"{db.url}&sslmode=requre")


def test_what_only_libpq_supports_still_works_or_is_refused_by_name(db):
    async def body(_, tx):
        assert tx.info.get_parameters()["client_encoding"] == "utf8"

    Drill(f"{db.url}&client_encoding=utf8").send("orders", 1).run(stacks.PSYCOPG.service(body))
    store_one(stacks.PSYCOPG, make_conninfo(db.url))
    store_one(stacks.PSYCOPG, f"{db.url}&sslsni=1")
    for parameter in "sslsni=1", "channel_binding=require":
        with pytest.raises(tenure.Error, match=parameter.split("=")[0]):
            store_one(stacks.ASYNCPG, f"{db.url}&{parameter}")


def test_standby_before_the_primary_is_skipped(db):
    url = db.url.replace("@", f"@localhost:{request('standby')},", 1)
    for stack in OWN_CONNECTIONS:
        store_one(stack, url)


def test_error_of_a_host_list_names_the_cause_at_each_host(db):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        hosts = f"127.0.0.1:{closed.getsockname()[1]},localhost:{request('standby')}"
        url, topic = re.sub("@[^/]*", f"@{hosts}", db.url), Topic()
        service = storing(stacks.PSYCOPG, url, topic.name, **topic.settings(startup_timeout="2s"))

        with pytest.raises(tenure.Error, match=r"host 1: .*refused.*; host 2: "):
            asyncio.run(service.__aenter__())


def test_dropped_table_is_recreated_with_a_warning_if_that_is_safe(db, caplog):
    store_one(stacks.PSYCOPG, db.url)
    assert "missing" not in caplog.text

    db.sql("DROP TABLE tenure_dead_letter, tenure_fence_leader_epoch")
    store_one(stacks.PSYCOPG, db.url)
    created = [each.table for each in caplog.records if "missing table was created" in each.msg]
    assert created == ["tenure_fence_leader_epoch", "tenure_dead_letter"]
    assert db.value("SELECT count(*) FROM tenure_fence_leader_epoch") is not None


def test_commands_that_the_error_names_recover_a_dropped_fence(db):
    topic = Topic()
    topic.produce([1, 2])
    service = storing(stacks.PSYCOPG, db.url, topic.name, **topic.settings())
    with running(service):
        db.has_committed(2)

    db.sql("DROP TABLE tenure_fence CASCADE")
    with pytest.raises(tenure.Error, match="has been dropped") as raised:
        service.run()
    install, reset = re.findall("`tenure (.*?)`", str(raised.value))

    topic.produce([3])
    db.sql(subprocess.check_output([os.environ["TENURE_BIN"], *install.split()]))
    with running(service):
        topic.why_shows("tenure offsets reset")
        cli(reset.replace("PLACE", "2"))
        db.has_committed(3)
    assert db.column(BILLS) == [1, 2, 3]


def test_middleware_surrounds_steps_handlers_and_the_flush(db):
    service, events = Service("billing"), []
    service.schema("CREATE TABLE bills (id int CHECK (id > 0))")

    @service.middleware
    @contextmanager
    def record(invocation: tenure.Invocation):
        [message] = invocation.messages
        yield
        events.append((invocation.kind, invocation.group, invocation.topic, message.value))

    @service.middleware
    @contextmanager
    def reject_violations(_):
        try:
            yield
        except IntegrityError as error:
            raise Reject("violates a constraint") from error

    @service.on("orders", before=lambda order: order.value)
    def store(order, tx: Session):
        tx.add(Bill(id=order.before))

    report = Drill(db.url).send("orders", -1).send("orders", 1).expect(BILLS, "1").run(service)
    assert [letter.reason[:21] for letter in report.dead_letters] == ["violates a constraint"]
    assert set(events) == {
        (kind, "billing", "orders", value)
        for kind, value in [("before", -1), ("before", 1), ("handler", 1)]
    }


@asynccontextmanager
async def swallow(_):
    with suppress(KeyError):
        yield


@pytest.mark.parametrize(
    ("stack", "error"), [(stacks.ASYNCPG, "KeyError"), (stacks.PSYCOPG, "with @contextmanager")]
)
def test_middleware_cannot_suppress_an_error(db, stack, error):
    async def body(_, tx):
        await stack.sql(tx, "INSERT INTO bills VALUES (1)")
        raise KeyError

    service = stack.service(body)
    service.middleware(swallow)
    with pytest.raises(AssertionError, match=error):
        Drill(db.url).send("orders", 1).run(service)
    assert db.sql(BILLS) == []


@pytest.fixture(scope="module")
def spans():
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    return exporter


def traceparent(number):
    return f"00-{number:032x}-{number:016x}-01".encode()


def test_spans_continue_the_trace_of_each_record(spans):
    service, seen = Service("billing"), set()

    def note(order):
        current = trace.get_current_span()
        parent = current.parent and (current.parent.trace_id, current.parent.span_id)
        seen.add((current.name, order.value, parent, baggage.get_baggage("tenant")))

    @service.on("orders", before=note)
    def store(order, tx: sqlite3.Connection):
        note(order)

    drill = Drill().send(
        "orders", 1, headers={"traceparent": traceparent(7), "baggage": b"tenant=a"}
    )
    with trace.get_tracer("application").start_as_current_span("startup"):
        drill.send("orders", 2, headers={"traceparent": b"\xff"}).run(service)

    assert seen == {
        (f"{operation} orders", *rest)
        for operation in ("before", "process")
        for rest in [(1, (7, 7), "a"), (2, None, None)]
    }


def test_span_of_a_batch_links_to_its_records(db, spans):
    topic = Topic()
    for number in 1, 2:
        topic.producer.produce(topic.name, "0", headers={"traceparent": traceparent(number)})
    topic.produce([0])

    async def body(*_): ...

    settings = topic.settings(batch_wait="500ms")
    with running(stacks.PSYCOPG.service(body, db.url, topic.name, True, **settings)):
        db.has_committed(3)

    [span] = [each for each in spans.get_finished_spans() if topic.name in each.name]
    assert [link.context.trace_id for link in span.links] == [1, 2]
    assert span.attributes["messaging.batch.message_count"] == 3


def test_log_records_have_fields_and_escape_record_text(caplog):
    service, forged = Service("billing"), "\x1b[2J\u202e%s\nERROR forged"

    @service.on("orders")
    def store(order, tx: sqlite3.Connection):
        raise ValueError(order.value) if order.offset else Reject(order.value)

    with pytest.raises(AssertionError):
        Drill().send("orders", forged).send("orders", forged).run(service)

    failure, letter = sorted(caplog.records, key=lambda each: -each.levelno)[:2]
    assert (letter.topic, letter.partition, letter.offset) == ("orders", 0, 0)
    assert letter.reason == r"\x1b[2J\u202e%s ERROR forged"
    assert (failure.group, failure.topic, failure.offset) == ("billing", "orders", 1)
    assert failure.exc_info[0] is ValueError

    text = "\n".join(map(logging.Formatter().format, caplog.records))
    assert r"ValueError: \x1b[2J\u202e%s\nERROR forged" in text
    assert not re.search("\x1b|\u202e|^ERROR forged", text, re.MULTILINE)


@pytest.mark.parametrize("level", [logging.INFO, logging.DEBUG])
def test_transient_error_is_a_warning_with_a_traceback_only_for_debugging(db, caplog, level):
    caplog.set_level(level, "tenure")
    statements = ["DO $$ BEGIN RAISE lock_not_available; END $$"]

    async def body(_, tx):
        await stacks.PSYCOPG.sql(tx, statements.pop() if statements else "SELECT 1")

    topic = Topic(1)
    topic.produce([1])
    with running(stacks.PSYCOPG.service(body, db.url, topic.name, **topic.settings())):
        db.has_committed(1)

    [record] = [each for each in caplog.records if "(55P03); retrying" in each.getMessage()]
    assert record.levelno == logging.WARNING
    assert bool(record.exc_info) == (level == logging.DEBUG)


def test_traceback_is_logged_once_for_each_place_and_repetitions_are_counted(db, caplog):
    customers = ["ann", "ann", "bob", ""]

    async def body(_, tx):
        if not customers:
            return
        if customer := customers.pop(0):
            raise LookupError(customer)
        raise LookupError("no name")

    topic = Topic(1)
    topic.produce([1])
    with running(stacks.PSYCOPG.service(body, db.url, topic.name, **topic.settings())):
        db.has_committed(1)

    errors = [each for each in caplog.records if each.msg.startswith("the handler of")]
    logged = [(each.msg.rpartition(": ")[2], bool(each.exc_info)) for each in errors]
    assert logged == [("ann", True), ("bob", False), ("no name", True)]
    assert 'count=1 error="LookupError: ann"' in caplog.text


ALIASES = """
import sqlite3, tenure, tenure.testing
type Tx = sqlite3.Connection
type Event[T] = tenure.Message[T]
type Events = list[Event[set[int]]]

service = tenure.Service("billing")

@service.on_batch("orders")
def store(orders: Events, tx: Tx):
    assert orders[0].value == {1}

tenure.testing.Drill().send("orders", [1]).run(service)
"""

if sys.version_info >= (3, 12):

    def test_type_statements_are_resolved(tmp_path):
        Path(tmp_path / "aliases.py").write_text(ALIASES)
        subprocess.run([sys.executable, tmp_path / "aliases.py"], check=True)
