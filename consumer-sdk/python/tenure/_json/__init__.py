"""The built-in JSON decoder. `docs/reference/decoders.md` describes what it accepts."""

from typing import Any

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import ErrorDetails

from .._native import json_parts
from .numbers import ExactNumbers
from .shape import TIMES, Shape
from .text import InvalidRecord
from .times import Time, write_times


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
        self._shape = shape
        self._has_times = any(map(shape.contains, TIMES))
        self._protect = ExactNumbers(shape).protect
        self._declares_envelope = bool(shape.child("schema").kinds | shape.child("payload").kinds)

    def decode(self, record: bytes) -> Any:
        """Raises `InvalidRecord`."""
        if record.startswith(b'{"') and not record.startswith(b'{"schema"'):
            return self._decode_exactly(record)

        try:
            start, payload, times = json_parts(record)
        except ValueError as error:
            raise InvalidRecord(str(error)) from None

        if payload is None:
            return self._decode_exactly(record[start:])
        if not self._declares_envelope:
            return self._decode_with_times(payload, times, "")

        try:
            return self._decode_with_times(record[start:], times, "/payload")
        except InvalidRecord as error:
            try:
                return self._decode_with_times(payload, times, "")
            except InvalidRecord:
                raise error from None

    def _decode_with_times(self, text: bytes, times: list[Time], root: str) -> Any:
        if times and self._has_times:
            text = write_times(text, self._shape, times, root)
        return self._decode_exactly(text)

    def _decode_exactly(self, text: bytes) -> Any:
        try:
            return self._validate(self._protect(text))
        except ValidationError as error:
            raise InvalidRecord("; ".join(map(_describe, error.errors()))) from None


def _describe(problem: ErrorDetails) -> str:
    text = ": ".join(map(str, [*problem["loc"], problem["msg"]]))
    if problem["type"] == "decimal_parsing":
        return f"{text}; if Kafka Connect wrote it, set decimal.format=NUMERIC"
    return text
