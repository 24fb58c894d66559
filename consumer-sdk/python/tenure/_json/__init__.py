"""The built-in JSON decoder. `docs/reference/decoders.md` describes what it accepts."""

from typing import Any

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import ErrorDetails

from .connect import envelope_payload
from .numbers import ExactNumbers
from .shape import Shape
from .text import InvalidRecord


class JsonDecoder:
    def __init__(self, value_type: Any) -> None:
        try:
            adapter = TypeAdapter(value_type)
            self._validate = adapter.validator.validate_json
        except PydanticUserError as error:
            raise TypeError(
                f"cannot decode JSON as {value_type}: use a dataclass, a pydantic model or decoder="
            ) from error

        shape = Shape.of(adapter.core_schema)
        self._protect = ExactNumbers(shape).protect
        self._declares_envelope = bool(shape.child("schema").kinds | shape.child("payload").kinds)

    def decode(self, record: bytes) -> Any:
        """Raises `InvalidRecord`."""
        if record.startswith(b'{"') and not record.startswith(b'{"schema"'):
            return self._decode_exactly(record)

        text = _without_prefix(record)
        payload = envelope_payload(text)
        if payload is None:
            return self._decode_exactly(text)
        if not self._declares_envelope:
            return self._decode_exactly(payload)

        try:
            return self._decode_exactly(text)
        except InvalidRecord as error:
            try:
                return self._decode_exactly(payload)
            except InvalidRecord:
                raise error from None

    def _decode_exactly(self, text: bytes) -> Any:
        try:
            return self._validate(self._protect(text))
        except ValidationError as error:
            raise InvalidRecord("; ".join(map(_describe, error.errors()))) from None


def _without_prefix(record: bytes) -> bytes:
    """Removes a byte order mark, or the schema ID of Confluent's JSON Schema serializer."""
    if record.startswith((b"\xff\xfe", b"\xfe\xff", b"{\0", b"[\0", b"\0{", b"\0[")):
        raise InvalidRecord("the record is UTF-16: write UTF-8, or set a decoder")
    if not record.startswith(b"\0") or len(record) < 5:
        return record.removeprefix(b"\xef\xbb\xbf")

    # Avro can look like a JSON number.
    if record.startswith((b"{", b"["), 5):
        return record[5:]
    raise InvalidRecord(
        "the record starts with a schema registry ID and is not JSON: set a decoder"
    )


def _describe(problem: ErrorDetails) -> str:
    text = ": ".join(map(str, [*problem["loc"], problem["msg"]]))
    if problem["type"] == "decimal_parsing":
        return f"{text}; if Kafka Connect wrote it, set decimal.format=NUMERIC"
    return text
