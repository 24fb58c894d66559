"""Topic patterns, decoders that get the record, schema registries, change events and lag."""

import asyncio
import base64
import functools
import json
import runpy
import sqlite3
import time
from types import SimpleNamespace

import psycopg
import pytest
from confluent_kafka.schema_registry import AsyncSchemaRegistryClient, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AsyncAvroDeserializer, AvroDeserializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from google.protobuf.duration_pb2 import Duration
from tenure import Error, Message, Reject, Service, _confluent
from tenure.testing import Drill

from registry import NOT_FOUND, serving
from stacks import BILLS, SCHEMA
from world import ROOT, TIMEOUT, Topic, cli, eventually, running

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
# Avro's encoding of an order with the ID 21.
ORDER_21 = b"\x2a"


@pytest.fixture
def registry():
    with serving() as registry:
        yield registry


def billing(decoder, identify=lambda value: value):
    service = Service("billing")
    service.schema(SCHEMA)

    @service.on("orders", decoder=decoder)
    def store(order, tx: sqlite3.Connection):
        tx.execute("INSERT INTO bills VALUES (?)", [order.value and identify(order.value)])

    return service


def drill(*payloads):
    found = Drill()
    for payload in payloads:
        found.send("orders", payload)
    return found


def rejected(report):
    return [letter.message.offset for letter in report.dead_letters]


def test_pattern_takes_a_topic_that_appears_later(db):
    first = Topic()
    first.produce([1])
    later = f"{first.name}.later"
    service = Service(first.name, **first.settings(database_url=db.url, topics_interval="200ms"))
    service.schema("CREATE TABLE IF NOT EXISTS seen (topic text, id int)")

    @service.on(rf"^{first.name}(\.\w+)?$")
    def store(order: Message[int], tx: psycopg.Connection):
        tx.execute("INSERT INTO seen VALUES (%s, %s)", [order.topic, order.value])

    with running(service):
        db.has_committed(1)
        Topic(name=later).produce([2])
        db.has_committed(2)
    assert db.sql("SELECT * FROM seen ORDER BY id") == [(first.name, 1), (later, 2)]


@pytest.mark.parametrize(("topic", "advice"), [("orders.*", "begins with"), ("^(?!a)", "look-")])
def test_invalid_pattern_is_explained(topic, advice):
    service = Service("billing")

    @service.on(topic)
    def store(order, tx: sqlite3.Connection): ...

    with pytest.raises(Error, match=advice):
        drill(1).run(service)


def describe(payload, record):
    return f"{record.topic} {record.key} {record.header('type')} {payload}"


async def describe_async(payload, record):
    await asyncio.sleep(0)
    return describe(payload, record)


async def describe_once(payload, record):
    return (each for each in [await describe_async(payload, record)])


@pytest.mark.parametrize("decoder", [describe, describe_async, describe_once])
def test_decoder_with_two_parameters_gets_the_record(decoder):
    sent = Drill().send("orders", b"1", key="c3", headers={"type": b"new"})
    sent.expect(BILLS, "orders b'c3' b'new' b'1'").run(billing(decoder, "".join))


@pytest.mark.parametrize(
    "decoder", [int, bytes.decode, lambda payload, base=10: int(payload, base)]
)
def test_optional_second_parameter_of_a_decoder_keeps_its_default(decoder):
    drill(b"12").expect(BILLS, "12").run(billing(decoder))


def test_decorator_may_supply_the_second_argument_of_a_decoder():
    def parse(payload, base):
        return int(payload, base)

    @functools.wraps(parse)
    def decoder(*arguments):
        return parse(*arguments, base=16)

    drill(b"12").expect(BILLS, "18").run(billing(decoder))


def test_decoder_that_cannot_be_called_is_refused():
    with pytest.raises(TypeError, match="a decoder must take"):
        billing(lambda: None)


@pytest.mark.parametrize("is_async", [False, True])
def test_avro_deserializer_rejects_only_invalid_records(registry, is_async):
    prefix = registry.prefix(schema=json.dumps(ORDER))
    sent = drill(prefix + ORDER_21, None, b"plain text", prefix + b"\x80")
    sent.send("orders", ORDER_21 + bytes(5), headers={"__value_schema_id": prefix})

    async def main():
        if is_async:
            decoder = await AsyncAvroDeserializer(AsyncSchemaRegistryClient(registry.config))
        else:
            decoder = AvroDeserializer(SchemaRegistryClient(registry.config))
        checked = sent.expect("SELECT count(*), sum(id) FROM bills", "3|42")
        return await checked.run_async(billing(decoder, lambda order: order["id"]))

    assert rejected(asyncio.run(main())) == [2, 3]


def test_protobuf_deserializer_rejects_only_invalid_records():
    # The schema's ID, and the index of the first message in its file.
    prefix = (1).to_bytes(5) + b"\0"
    sent = drill(prefix + Duration(seconds=21).SerializeToString(), prefix + b"\xff", b"text")
    service = billing(ProtobufDeserializer(Duration), lambda duration: duration.seconds)
    assert rejected(sent.expect(BILLS, "21").run(service)) == [1, 2]


def test_failing_registry_makes_no_dead_letter(db, registry):
    topic = Topic()
    topic.producer.produce(topic.name, registry.prefix(schema=json.dumps(ORDER)) + ORDER_21)
    assert topic.producer.flush(TIMEOUT) == 0
    page = "<html>maintenance</html>"
    registry.faults += [None, (503, page), (401, "{}"), (404, page), (200, page), NOT_FOUND]

    service = Service(topic.name, **topic.settings(database_url=db.url))
    service.schema(SCHEMA)

    @service.on(topic.name, decoder=AvroDeserializer(SchemaRegistryClient(registry.config)))
    def store(order, tx: psycopg.Connection):
        tx.execute("INSERT INTO bills VALUES (%s)", [order.value["id"]])

    with running(service):
        db.has_committed(1)
    assert (db.column(BILLS), registry.faults) == ([21], [])


def test_schema_id_is_the_records_fault_once_it_has_been_unknown_for_a_minute(
    registry, monkeypatch
):
    clock = SimpleNamespace()
    monkeypatch.setattr(_confluent, "time", clock)
    decode = _confluent.adapt(AvroDeserializer(SchemaRegistryClient(registry.config)))

    def outcome(second, schema_id, body=ORDER_21):
        clock.monotonic = lambda: second
        with pytest.raises((Reject, SchemaRegistryError)) as raised:
            decode(schema_id.to_bytes(5) + body, Message(None, topic="orders"))
        return "letter" if raised.type is Reject else "retry"

    assert [outcome(0, 7), outcome(59, 7), outcome(60, 7)] == ["retry", "retry", "letter"]
    # Another record of that ID does not wait again, but another ID does.
    assert [outcome(60, 7, b"\x02"), outcome(60, 8)] == ["letter", "retry"]

    registry.faults.append((503, "{}"))
    assert [outcome(61, 8), outcome(500, 8), outcome(560, 8)] == ["retry", "retry", "letter"]


@pytest.mark.parametrize("schema", ["<html>", "{", '{"type": "absent.Order"}', ""])
def test_unreadable_schema_makes_no_dead_letter(registry, schema):
    decoder = AvroDeserializer(SchemaRegistryClient(registry.config))

    with pytest.raises(AssertionError, match="the decoder failed") as failure:
        drill(registry.prefix(schema=schema) + ORDER_21).run(billing(decoder))
    assert "dead letter: " not in str(failure.value)


def test_handler_whose_tombstones_would_be_skipped_is_refused():
    service = Service("billing")
    service.schema(SCHEMA)

    @service.on("orders", when_field={"type": "order"})
    def store(order: Message[dict | None], tx: sqlite3.Connection): ...

    with pytest.raises(Error, match="add a last handler for this topic"):
        drill(None).run(service)

    @service.on("orders")
    def delete(order: Message[bytes | None], tx: sqlite3.Connection):
        tx.execute("INSERT INTO bills VALUES (?)", [order.value is None])

    drill(None).expect(BILLS, "1").run(service)


def change_event(op, before, after, has_schema):
    """As `JsonConverter` writes it: with a schema, a decimal is its unscaled value in Base64."""

    def row(fields):
        if fields is None:
            return None
        identifier, cents, description = fields
        price = base64.b64encode(cents.to_bytes(3)).decode() if has_schema else f"{cents}e-2"
        return {"id": identifier, "price": price, "description": description}

    payload = {"before": row(before), "after": row(after), "source": {"lsn": 1}, "op": op}
    price = {"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal"}
    value = {"type": "struct", "fields": [price | {"parameters": {"scale": "2"}}]}
    schema = {"type": "struct", "fields": [value | {"field": at} for at in ("before", "after")]}
    return json.dumps({"schema": schema, "payload": payload} if has_schema else payload).encode()


@pytest.mark.parametrize("has_schema", [True, False])
def test_debezium_example_copies_changes_deletes_and_tombstones(db, has_schema):
    service = runpy.run_path(ROOT / "examples/debezium/replica.py")["service"]
    sent = Drill(db.url)
    for event in [
        ("r", None, (1, 1990, "long text")),
        ("c", None, (2, 500, None)),
        ("u", None, (1, 2490, "__debezium_unavailable_value")),
        # A change of the key from 2 to 3.
        ("d", (2, 0, None), None),
        None,
        ("c", None, (3, 500, "new")),
    ]:
        sent.send("shop.public.products", event and change_event(*event, has_schema))

    sent.expect("SELECT * FROM products ORDER BY 1", "1|24.90|long text\n3|5.00|new")
    assert sent.run(service).dead_letters == []


def test_lag_counts_the_records_that_arrive_while_the_buffers_are_full(db):
    topic = Topic()
    topic.produce(["x" * 200] * 10_000)
    service = Service(topic.name, **topic.settings(database_url=db.url, batch_records=1))

    @service.on(topic.name)
    def crawl(order, tx: psycopg.Connection):
        time.sleep(0.5)

    def lag():
        return json.loads(cli(f"describe {topic.name} --output json"))["group"]["lag"] or 0

    with running(service):
        eventually(lambda: db.value("SELECT sum(next_offset) > 5 FROM tenure_fence"))
        topic.produce(range(5_000))
        eventually(lag, lambda records: 14_000 < records <= 15_000, pause=1)
