"""Uses a deserializer of confluent-kafka as a decoder."""

import struct
import time
import traceback
from collections.abc import Callable
from typing import Any

from confluent_kafka.serialization import MessageField, SerializationContext, SerializationError

from ._errors import Reject, causes, describe
from ._native import Error, Message
from ._protobuf import TypeCheck, can_check, forget_type

# The registry's code for "Schema not found".
UNKNOWN_SCHEMA = 40403

# A node of the registry can learn a schema later than its producer does.
UNKNOWN_SECONDS_MAX = 60
# Records choose the IDs, so their number needs a limit.
UNKNOWN_IDS_MAX = 10_000

# What the framing and the readers raise for bytes that do not fit the schema.
MALFORMED = SerializationError, EOFError, IndexError, OverflowError, ValueError, struct.error

# The functions of a deserializer that call a server, or interpret its response.
SERVER_STEPS = "_execute_rules", "_load_subject_name", "_get_parsed_schema", "_get_migrations"


def adapt(deserializer: Any) -> Callable[[bytes | None, Message[None]], Any]:
    types = TypeCheck(deserializer) if can_check(deserializer) else None
    unknown_ids = UnknownIds()

    def decode(payload: bytes | None, record: Message[None]) -> Any:
        context = _begin(record)
        try:
            value = deserializer(payload, context)
            return types.checked(value, payload, context) if types else value
        except Exception as error:
            _raise_cause(error, _schema_id(payload, record), unknown_ids)
            raise

    async def decode_async(payload: bytes | None, record: Message[None]) -> Any:
        context = _begin(record)
        try:
            value = await deserializer(payload, context)
            return types.checked(value, payload, context) if types else value
        except Exception as error:
            _raise_cause(error, _schema_id(payload, record), unknown_ids)
            raise

    # Their `__call__` is a plain function that returns a coroutine.
    is_async = any(kind.__name__ == "AsyncBaseDeserializer" for kind in type(deserializer).__mro__)
    return decode_async if is_async else decode


class UnknownIds:
    """Remembers since when the registry has denied knowing each schema ID."""

    def __init__(self) -> None:
        self._since: dict[bytes, float] = {}

    def note(self, schema_id: bytes) -> float:
        """Returns for how many seconds the ID has been unknown."""
        if len(self._since) >= UNKNOWN_IDS_MAX and schema_id not in self._since:
            self._since.clear()

        now = time.monotonic()
        return now - self._since.setdefault(schema_id, now)

    def forget(self, schema_id: bytes) -> None:
        self._since.pop(schema_id, None)


def _begin(record: Message[None]) -> SerializationContext:
    forget_type()
    headers: Any = record.headers
    return SerializationContext(record.topic, MessageField.VALUE, headers)


def _raise_cause(error: Exception, schema_id: bytes, unknown_ids: UnknownIds) -> None:
    """Raises `Reject` if the record is at fault, and `Error` for a failure with a known remedy."""
    # The same code for a schema's reference, or for a subject, is not about the record's ID.
    if getattr(error, "error_code", None) == UNKNOWN_SCHEMA and _has_passed(error, "get_schema"):
        is_invalid = unknown_ids.note(schema_id) >= UNKNOWN_SECONDS_MAX
    else:
        # The time of an outage does not show that an ID stays unknown.
        unknown_ids.forget(schema_id)
        is_invalid = _is_fault_of_record(error)

    if is_invalid:
        raise Reject(f"cannot deserialize: {describe(error, None)}") from error
    if _has_passed(error, "_str_to_proto"):
        raise Error(
            "the registry returns a Protobuf schema as text, which confluent-kafka cannot "
            "read: upgrade it to Confluent Platform 7.8 and restart the service, or remove "
            "schema_registry_client= from the deserializer"
        ) from error


def _schema_id(payload: bytes | None, record: Message[None]) -> bytes:
    """The byte 0 and an ID of 4 bytes, or the byte 1 and a GUID of 16."""
    framed = record.header("__value_schema_id") or payload or b""
    return framed[:5] if framed.startswith(b"\0") else framed[:17]


def _is_fault_of_record(error: Exception) -> bool:
    """The type alone does not tell: a proxy's error page also raises a `ValueError`."""
    chain = causes(error)
    if any(type(each).__name__ == "RuleConditionError" for each in chain):
        return True
    if any(map(_comes_from_a_server, chain)):
        return False
    return isinstance(error, MALFORMED) or type(error).__name__ == "SchemaResolutionError"


def _comes_from_a_server(error: BaseException) -> bool:
    """Whether it arose in the registry's client, in a schema, or in a rule with a key store."""
    if _has_passed(error, *SERVER_STEPS):
        return True

    frames = traceback.walk_tb(error.__traceback__)
    modules = (frame.f_globals.get("__name__", "") for frame, _ in frames)
    return any(name.endswith(".schema_registry_client") for name in modules)


def _has_passed(error: BaseException, *functions: str) -> bool:
    """Whether its traceback has a function whose name begins with one of `functions`."""
    frames = traceback.walk_tb(error.__traceback__)
    return any(frame.f_code.co_name.startswith(functions) for frame, _ in frames)
