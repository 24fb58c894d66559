"""Derives a decoder from the `T` of `Message[T]`."""

from collections.abc import Callable
from typing import Any

from ._errors import Reject
from ._native import InvalidRecord

Decode = Callable[[bytes | None], Any]

TOMBSTONE = "the record is a tombstone: accept it with Message[T | None]"


def decoder_for(value_type: Any) -> Decode:
    if value_type is bytes:
        return _require_payload
    if value_type == bytes | None:
        return lambda payload: payload
    return _json_decoder(value_type)


def _require_payload(payload: bytes | None) -> bytes:
    if payload is None:
        raise Reject(TOMBSTONE)
    return payload


def _json_decoder(value_type: Any) -> Decode:
    # Slow to import, and not needed for locks or raw messages.
    from ._json import JsonDecoder

    decode_json = JsonDecoder(value_type).decode

    def decode(payload: bytes | None) -> Any:
        try:
            return decode_json(b"null" if payload is None else payload)
        except InvalidRecord as error:
            raise Reject(TOMBSTONE if payload is None else str(error)) from None

    return decode
