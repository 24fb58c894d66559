"""Uses a deserializer of confluent-kafka as a decoder."""

import struct
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from confluent_kafka.serialization import MessageField, SerializationContext, SerializationError

from ._errors import Reject, causes, describe
from ._native import Message
from ._protobuf import TypeCheck, can_check, observing

# The registry's code for "Schema not found".
UNKNOWN_SCHEMA = 40403

# What the framing and the readers raise for bytes that do not fit the schema.
MALFORMED = SerializationError, EOFError, IndexError, OverflowError, ValueError, struct.error


def adapt(deserializer: Any) -> Callable[[bytes | None, Message[None]], Any]:
    types = TypeCheck(deserializer) if can_check(deserializer) else None

    def checked(value: object, payload: bytes | None, record: Message[None]) -> Any:
        if types:
            types.check(value, payload, _context(record))
        return value

    def decode(payload: bytes | None, record: Message[None]) -> Any:
        with observing(), _rejecting_invalid_records():
            return checked(deserializer(payload, _context(record)), payload, record)

    async def decode_async(payload: bytes | None, record: Message[None]) -> Any:
        with observing(), _rejecting_invalid_records():
            return checked(await deserializer(payload, _context(record)), payload, record)

    # Their `__call__` is a plain function that returns a coroutine.
    is_async = any(kind.__name__ == "AsyncBaseDeserializer" for kind in type(deserializer).__mro__)
    return decode_async if is_async else decode


def _context(record: Message[None]) -> SerializationContext:
    headers: Any = record.headers
    return SerializationContext(record.topic, MessageField.VALUE, headers)


@contextmanager
def _rejecting_invalid_records() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if _is_fault_of_record(error):
            raise Reject(f"cannot deserialize: {describe(error, None)}") from error
        raise


def _is_fault_of_record(error: Exception) -> bool:
    """The type alone does not tell: a proxy's error page also raises a `ValueError`."""
    chain = causes(error)
    if getattr(error, "error_code", None) == UNKNOWN_SCHEMA:
        return True
    if any(type(each).__name__ == "RuleConditionError" for each in chain):
        return True
    if any(map(_comes_from_a_server, chain)):
        return False
    return isinstance(error, MALFORMED) or type(error).__name__ == "SchemaResolutionError"


def _comes_from_a_server(error: BaseException) -> bool:
    """Whether it has passed through the registry's client, or a rule that may call a key store."""
    return any(
        frame.f_globals.get("__name__", "").endswith(".schema_registry_client")
        or frame.f_code.co_name.startswith(("_execute_rules", "_load_subject_name"))
        for frame, _ in traceback.walk_tb(error.__traceback__)
    )
