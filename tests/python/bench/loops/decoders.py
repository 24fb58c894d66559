"""The types of an order, and how a loop decodes each."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any

from harness import Job


@dataclass
class Decoding:
    value_type: Any
    """The `T` of the service's `Message[T]`."""

    decode: Callable[[bytes], Any]
    """The loop's function."""

    decoder: Any = None
    """The service's `decoder=`."""


def of(job: Job) -> Decoding:
    match job.decoder:
        case "Raw":
            return Decoding(bytes, bytes)
        case "Json":
            return Decoding(dict, json.loads)
        case "Model":
            return _model(float)
        case "Decimal":
            return _model(Decimal)
        case "Protobuf":
            return _protobuf(job.topic)
    raise ValueError(f"Python has no decoder {job.decoder}")


def _model(money: Any) -> Decoding:
    from pydantic import BaseModel

    class Item(BaseModel):
        id: str
        sku: str
        title: str
        count: int
        price: money
        tags: list[str]

    class Order(BaseModel):
        id: str
        type: str
        at: datetime
        customer: int
        merchant: int
        cents: int
        discount: money
        sent: int
        items: list[Item]

    return Decoding(Order, Order.model_validate_json)


def _protobuf(topic: str) -> Decoding:
    from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
    from confluent_kafka.serialization import MessageField, SerializationContext

    order_class = _protobuf_class()
    deserializer = ProtobufDeserializer(order_class)
    context = SerializationContext(topic, MessageField.VALUE)
    return Decoding(order_class, lambda payload: deserializer(payload, context), deserializer)


def _protobuf_class() -> Any:
    """Builds the class that `protoc` would generate."""
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

    field = descriptor_pb2.FieldDescriptorProto
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3")

    order = file.message_type.add(name="Order")
    order.field.add(name="id", number=1, type=field.TYPE_STRING)
    order.field.add(name="type", number=2, type=field.TYPE_STRING)
    order.field.add(name="at", number=3, type=field.TYPE_STRING)
    order.field.add(name="customer", number=4, type=field.TYPE_INT32)
    order.field.add(name="merchant", number=5, type=field.TYPE_INT32)
    order.field.add(name="cents", number=6, type=field.TYPE_INT64)
    order.field.add(name="discount", number=7, type=field.TYPE_DOUBLE)
    order.field.add(name="sent", number=8, type=field.TYPE_INT64)
    order.field.add(name="items", number=9, type_name=".Item", label=field.LABEL_REPEATED)

    item = file.message_type.add(name="Item")
    item.field.add(name="id", number=1, type=field.TYPE_STRING)
    item.field.add(name="sku", number=2, type=field.TYPE_STRING)
    item.field.add(name="title", number=3, type=field.TYPE_STRING)
    item.field.add(name="count", number=4, type=field.TYPE_INT32)
    item.field.add(name="price", number=5, type=field.TYPE_DOUBLE)
    item.field.add(name="tags", number=6, type=field.TYPE_STRING, label=field.LABEL_REPEATED)

    added = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(added.message_types_by_name["Order"])
