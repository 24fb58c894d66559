"""Rejects a Protobuf record of another message type, which confluent-kafka parses as any class."""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from contextvars import ContextVar
from fnmatch import fnmatch
from functools import cache
from importlib import import_module
from typing import Any

from ._errors import Reject
from ._log import logger
from ._native import Error

# The first message type that the deserializer has looked up for a record, which is the writer's.
_writer_type: ContextVar[Any] = ContextVar("tenure_protobuf_type", default=None)


def can_check(deserializer: Any) -> bool:
    """Whether `deserializer` is for Protobuf, and of a version that shows a record's type."""
    modules = (each.__module__ for each in type(deserializer).__mro__)
    if not any(fnmatch(name, "confluent_kafka.*.protobuf") for name in modules):
        return False

    members = "_get_message_desc", "_msg_class", "_registry", "_schema_id_deserializer"
    if all(hasattr(deserializer, name) for name in members):
        return True
    logger.warning("this version of confluent-kafka hides a Protobuf record's type: upgrade it")
    return False


def forget_type() -> None:
    """Precedes each call of a deserializer."""
    _writer_type.set(None)


class TypeCheck:
    """Compares the type of each record with the class of one deserializer."""

    def __init__(self, deserializer: Any) -> None:
        self._deserializer = deserializer
        self._reader = deserializer._msg_class.DESCRIPTOR
        self._new_schema_id = import_module("confluent_kafka.schema_registry.serde").SchemaId

        # A second query of the registry would need the subject that the deserializer has derived.
        if deserializer._registry is not None and not isinstance(deserializer, _Observed):
            deserializer.__class__ = _observed_class(deserializer.__class__)

    def checked(self, value: object, payload: bytes | None, context: object) -> object:
        """Returns `value`, or raises `Reject` if it was parsed from a record of another type."""
        # A tombstone, or the result of a migration rule or of a subclass.
        if not isinstance(value, self._deserializer._msg_class):
            return value

        if self._deserializer._registry is None:
            self._check_index(payload, context)
        elif (writer := _writer_type.get()) and is_other_type(writer, self._reader):
            raise Reject(f"the record is a {writer.full_name}, not a {self._reader.full_name}")
        return value

    def _check_index(self, payload: bytes | None, context: object) -> None:
        """Without a registry, only the reader's file can give the record's index a meaning."""
        schema_id = self._new_schema_id("PROTOBUF")
        body = self._deserializer._schema_id_deserializer(payload, context, schema_id).read()
        other = _types_by_index(self._reader.file).get(tuple(schema_id.message_indexes or ()))
        if (
            other is None
            or other.full_name == self._reader.full_name
            or other.GetOptions().map_entry
        ):
            return

        # The writer's file has another order, and the record has fields that only the reader knows.
        if _unknown_count(self._reader, body) < _unknown_count(other, body):
            return
        raise Reject(
            f"the record has the index of {other.full_name}, not of {self._reader.full_name}; if "
            "its schema has another order, pass schema_registry_client= to the deserializer"
        )


def is_other_type(writer: Any, reader: Any) -> bool:
    """Compares two descriptors. A type may have been renamed, nested or moved to a package."""
    # Some writers do not count the entries of maps, so their index of a nested type can name one.
    if writer.full_name == reader.full_name or writer.GetOptions().map_entry:
        return False
    if _path(writer) != _path(reader) and (_knows(writer, reader) or _knows(reader, writer)):
        return True

    known = reader.fields_by_number
    shared = [field for field in writer.fields if field.number in known]
    return not shared or any(field.name != known[field.number].name for field in shared)


def _knows(own: Any, other: Any) -> bool:
    """Whether the schemas that define `own` also define `other`, in either's package."""
    for name in other.full_name, f"{own.file.package}.{_path(other)}".lstrip("."):
        with suppress(KeyError):
            return own.file.pool.FindMessageTypeByName(name) is not None
    return False


def _path(descriptor: Any) -> str:
    """The name without the package."""
    return str(descriptor.full_name.removeprefix(f"{descriptor.file.package}."))


@cache
def _types_by_index(file: Any) -> dict[tuple[int, ...], Any]:
    # Unlike the file's descriptor, this has the order of the source.
    source = import_module("google.protobuf.descriptor_pb2").FileDescriptorProto()
    file.CopyToProto(source)
    names = _names_by_index(source.message_type, (), file.package)
    return {index: file.pool.FindMessageTypeByName(name) for index, name in names}


def _names_by_index(
    messages: Sequence[Any], parent: tuple[int, ...], scope: str
) -> Iterator[tuple[tuple[int, ...], str]]:
    for position, message in enumerate(messages):
        index = (*parent, position)
        name = f"{scope}.{message.name}".lstrip(".")
        yield index, name
        yield from _names_by_index(message.nested_type, index, name)


def _unknown_count(descriptor: Any, body: bytes) -> float:
    """The number of fields in `body` that a type lacks; infinite if it cannot parse them."""
    message = import_module("google.protobuf.message_factory").GetMessageClass(descriptor)()
    try:
        message.ParseFromString(body)
    except import_module("google.protobuf.message").DecodeError:
        return math.inf
    return len(import_module("google.protobuf.unknown_fields").UnknownFieldSet(message))


class _Observed:
    __slots__ = ()


@cache
def _observed_class(base: Any) -> type:
    def look_up(self: object, pool: object, file: Any, index: object) -> object:
        # Otherwise the deserializer blames the record's index.
        if not file.message_types_by_name:
            raise Error("the Protobuf schema that the registry has returned has no message")

        descriptor = base._get_message_desc(self, pool, file, index)
        if _writer_type.get() is None:
            _writer_type.set(descriptor)
        return descriptor

    return type(base.__name__, (base, _Observed), {"__slots__": (), "_get_message_desc": look_up})
