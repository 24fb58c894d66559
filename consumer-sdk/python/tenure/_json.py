"""The built-in JSON decoder. `docs/reference/decoders.md` describes what it accepts."""

from contextlib import suppress
from typing import Any

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import ErrorDetails

from ._errors import DETAILS
from ._json_shape import Choices
from ._native import InvalidRecord, Shape


class JsonDecoder:
    def __init__(self, value_type: Any) -> None:
        try:
            adapter = TypeAdapter(value_type)
            self._validate = adapter.validator.validate_json
        except PydanticUserError as error:
            raise TypeError(
                f"cannot decode JSON as {value_type}: use a dataclass, a pydantic model or decoder="
            ) from error

        choices = Choices(adapter.core_schema)
        self._prepare = Shape(choices.all, choices.roots).prepare
        self._names = {name for choice in choices.all for name in choice.members}
        self._declares_envelope = choices.has_member("schema") or choices.has_member("payload")

    def decode(self, record: bytes) -> Any:
        """Raises `InvalidRecord` with the reason of a rejection."""
        try:
            return self._validate(self._prepare(record, not self._declares_envelope))
        except ValidationError as error:
            problems = error.errors()
            reason = self._summarize(problems[0]) + DETAILS + "; ".join(map(_describe, problems))
        except InvalidRecord as error:
            reason = f"cannot decode JSON: {error}"

        # The type's own `schema` or `payload` may be a field of the envelope's payload.
        if self._declares_envelope:
            with suppress(InvalidRecord, ValidationError):
                return self._validate(self._prepare(record, True))
        raise InvalidRecord(reason)

    def _summarize(self, problem: ErrorDetails) -> str:
        """A name that the type does not declare, such as the key of a dict, is data."""
        steps = [
            str(step) if isinstance(step, int) or step in self._names else "*"
            for step in problem["loc"]
        ]
        place = f" at {'.'.join(steps)}" if steps else ""
        return f"cannot decode JSON{place} ({problem['type']})"


def _describe(problem: ErrorDetails) -> str:
    text = ": ".join(map(str, [*problem["loc"], problem["msg"]]))
    if problem["type"] == "decimal_parsing":
        return f"{text}; if Kafka Connect wrote it, set decimal.format=NUMERIC"
    return text
