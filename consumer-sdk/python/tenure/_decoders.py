"""Derives a decoder from the `T` of `Message[T]`."""

from collections.abc import Callable
from typing import Any

from ._errors import Reject

Decoder = Callable[[bytes | None], Any]

TOMBSTONE = "the record is a tombstone: accept it with Message[T | None]"


def decoder_for(value_type: Any) -> Decoder:
    if value_type is bytes:
        return _require_payload
    if value_type == bytes | None:
        return lambda payload: payload
    return _json_decoder(value_type)


def _require_payload(payload: bytes | None) -> bytes:
    if payload is None:
        raise Reject(TOMBSTONE)
    return payload


def _json_decoder(value_type: Any) -> Decoder:
    # Slow to import, and not needed for locks or raw messages.
    from pydantic import PydanticUserError, TypeAdapter, ValidationError

    try:
        validate = TypeAdapter(value_type).validator.validate_json
    except PydanticUserError as error:
        raise TypeError(
            f"cannot decode JSON as {value_type}: use a dataclass, a pydantic model or decoder="
        ) from error

    def decode(payload: bytes | None) -> Any:
        try:
            return validate(b"null" if payload is None else payload)
        except ValidationError as error:
            if payload is None:
                raise Reject(TOMBSTONE) from None

            problems = [": ".join(map(str, [*each["loc"], each["msg"]])) for each in error.errors()]
            raise Reject(f"cannot decode JSON: {'; '.join(problems)}") from None

    return decode
