"""The envelope that Kafka Connect's `JsonConverter` writes with `schemas.enable=true`."""

import base64
import json
import re
from decimal import Decimal
from typing import Any

from .text import Path, replace_values

_DECIMAL = "org.apache.kafka.connect.data.Decimal"
_DECIMAL_BYTES_MAX = 1000
_SCALE_MAX = 32767

_BEFORE_SCHEMA = re.compile(rb'\s*+\{\s*+"schema"\s*+:\s*+')
_AFTER_SCHEMA = re.compile(r'\s*+,\s*+"payload"\s*+:(.*)\}\s*+', re.DOTALL)
_PARSER = json.JSONDecoder()


def envelope_payload(text: bytes) -> bytes | None:
    """Returns the payload, with each Base64 decimal replaced by its digits in quotes."""
    start = _BEFORE_SCHEMA.match(text)
    if start is None:
        return None

    try:
        rest = text[start.end() :].decode()
        schema, end = _PARSER.raw_decode(rest)
        found = _AFTER_SCHEMA.fullmatch(rest, end)
        if found is None or not (schema is None or isinstance(_get(schema, "type"), str)):
            return None
        # Fails if another member follows.
        _PARSER.decode(found[1])
    except (ValueError, RecursionError):
        return None

    payload = found[1].encode()
    if _DECIMAL not in rest:
        return payload
    return replace_values(payload, lambda path, token: _convert(_schema_at(schema, path), token))


def _get(schema: Any, name: str) -> Any:
    return schema.get(name) if isinstance(schema, dict) else None


def _schema_at(schema: Any, path: Path) -> Any:
    for key in path:
        if isinstance(fields := _get(schema, "fields"), list):
            schema = next((field for field in fields if _get(field, "field") == key), None)
        else:
            schema = _get(schema, "items" if isinstance(key, int) else "values")
    return schema


def _convert(schema: Any, token: bytes) -> bytes:
    if _get(schema, "name") != _DECIMAL or not token.startswith(b'"'):
        return token

    try:
        scale = int(_get(_get(schema, "parameters"), "scale"))
        unscaled = base64.b64decode(json.loads(token), validate=True)
    except (TypeError, ValueError, OverflowError):
        return token
    if not 0 < len(unscaled) <= _DECIMAL_BYTES_MAX or abs(scale) > _SCALE_MAX:
        return token

    number = Decimal(f"{int.from_bytes(unscaled, signed=True)}e{-scale}")
    return f'"{number:f}"'.encode()
