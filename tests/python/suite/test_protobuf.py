"""A Protobuf deserializer decodes only the records of its class's message type."""

import asyncio
import base64

import pytest
from confluent_kafka.schema_registry import AsyncSchemaRegistryClient, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import AsyncProtobufDeserializer, ProtobufDeserializer
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto

from registry import serving
from stacks import BILLS
from test_inputs import billing, drill, rejected

# Field 1 with the value 5, and field 2 with the value 1.
CENTS, CARD = b"\x08\x05", b"\x10\x01"


@pytest.fixture
def registry():
    with serving() as registry:
        yield registry


def message(name, *fields, nested=()):
    found = DescriptorProto(name=name, nested_type=nested)
    for number, field in enumerate(fields, 1):
        found.field.add(name=field, number=number, type="TYPE_INT64", label="LABEL_OPTIONAL")
    return found


def file(*messages, package="shop"):
    return FileDescriptorProto(name="a", syntax="proto3", package=package, message_type=messages)


CHARGE = message("Charge", "cents", "card", nested=[message("Fee", "cents")])
REFUND = message("Refund", "cents", nested=[message("Fee", "cents")])
OWN = file(CHARGE, REFUND)


def class_of(name):
    pool = descriptor_pool.DescriptorPool()
    pool.Add(OWN)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}"))


def index(*positions):
    return bytes(2 * number for number in (len(positions), *positions))


def register(registry, schema):
    text = base64.b64encode(schema.SerializeToString()).decode()
    return registry.prefix(schema=text, schemaType="PROTOBUF")


async def rejections(decoder, records):
    accepted = [each for each in records if each[0]]
    checked = drill(None, *(payload for _, payload in records))
    checked.expect("SELECT sum(id) FROM bills", str(5 * len(accepted)))
    report = await checked.run_async(billing(decoder, lambda value: value.cents))

    assert rejected(report) == [at for at, each in enumerate(records, 1) if not each[0]]
    return [letter.reason for letter in report.dead_letters]


@pytest.mark.parametrize("is_async", [False, True])
def test_registry_names_the_type_of_a_record(registry, is_async):
    # Whether the record is a charge, its schema and its index.
    cases = [
        (True, OWN, 0),
        (False, OWN, 1),
        (False, OWN, 0, 0),
        (True, file(REFUND, CHARGE), 1),
        (False, file(REFUND, CHARGE), 0),
        (False, file(REFUND), 0),
        (False, file(message("Payout", "cents"), CHARGE), 0),
        (False, file(message("Login", "user")), 0),
        (False, file(message("Charge", "volts"), package="battery"), 0),
        (True, file(message("Charge", "amount")), 0),
        (True, file(CHARGE, package="shop.v2"), 0),
        (True, file(message("Payment", "cents", "card", "currency")), 0),
        (True, file(message("Events", nested=[REFUND, CHARGE])), 0, 1),
    ]
    records = [
        (is_charge, register(registry, schema) + index(*positions) + CENTS)
        for is_charge, schema, *positions in cases
    ]

    async def main():
        if is_async:
            client = AsyncSchemaRegistryClient(registry.config)
            decoder = await AsyncProtobufDeserializer(class_of("Charge"), None, client)
        else:
            client = SchemaRegistryClient(registry.config)
            decoder = ProtobufDeserializer(class_of("Charge"), None, client)
        return await rejections(decoder, records)

    assert asyncio.run(main())[0] == "the record is a shop.Refund, not a shop.Charge"


@pytest.mark.parametrize(
    ("name", "cases"),
    [
        (
            "Charge",
            [
                (True, b"\0" + CENTS),
                (False, index(1) + CENTS),
                (False, index(0, 0) + CENTS),
                # In a file with another order, or with more messages.
                (True, index(1) + CENTS + CARD),
                (True, index(2) + CENTS),
            ],
        ),
        (
            "Refund.Fee",
            [(True, index(1, 0) + CENTS), (False, index(0, 0) + CENTS), (False, index(1) + CENTS)],
        ),
    ],
    ids=["top-level", "nested"],
)
def test_index_names_the_type_without_a_registry(name, cases):
    records = [(is_own, (1).to_bytes(5) + rest) for is_own, rest in cases]
    reasons = asyncio.run(rejections(ProtobufDeserializer(class_of(name)), records))
    assert all("pass schema_registry_client=" in each for each in reasons)


@pytest.mark.parametrize("fault", [None, (503, "<html>"), (200, "<html>")])
def test_failing_registry_is_no_fault_of_a_record(registry, fault):
    payload = register(registry, OWN) + index(1) + CENTS
    decoder = ProtobufDeserializer(class_of("Charge"), None, SchemaRegistryClient(registry.config))
    registry.faults += [fault] * 20

    with pytest.raises(AssertionError, match="problem: ") as failure:
        drill(payload).expect(BILLS, "").run(billing(decoder))
    assert "dead letter: " not in str(failure.value)


@pytest.mark.parametrize(
    ("schema", "cause"),
    [
        ('syntax = "proto3";\nmessage Charge {\n  int64 cents = 1;\n}\n', "schema as text"),
        ("package shop;\nmessage Charge {\n  optional int64 cents = 1;\n}\n", "schema as text"),
        ("", "has no message"),
    ],
)
def test_unreadable_schema_stops_the_partition_with_the_cause(registry, schema, cause):
    payload = registry.prefix(schema=schema, schemaType="PROTOBUF") + index(0) + CENTS
    decoder = ProtobufDeserializer(class_of("Charge"), None, SchemaRegistryClient(registry.config))

    with pytest.raises(AssertionError, match=cause) as failure:
        drill(payload).run(billing(decoder))
    assert "dead letter: " not in str(failure.value)
