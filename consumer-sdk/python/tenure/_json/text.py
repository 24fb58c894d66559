"""Replaces values in a JSON text, and leaves everything else as it is written."""

import json
import re
from collections.abc import Callable

Path = list[str | int]

NUMBER = rb"-?(?:0|[1-9]\d*+)(?:\.\d++)?(?:[eE][+-]?\d++)?"

_STRING = rb'"(?:[^"\\]++|\\.)*+"?'
_TOKEN = re.compile(rb"(%b|%b)(\s*+:)?|[][{},]" % (_STRING, NUMBER), re.DOTALL)
# pydantic rejects a deeper text.
_DEPTH_MAX = 256


class InvalidRecord(Exception):
    """The reason for rejecting a record."""


def replace_values(text: bytes, replace: Callable[[Path, bytes], bytes]) -> bytes:
    """Calls `replace` for each number and string. Invalid JSON stays invalid."""
    path: Path = []

    def visit(match: re.Match[bytes]) -> bytes:
        token = match[0]
        if token in b"[{":
            path.append(0 if token == b"[" else "")
        elif token in b"]}":
            del path[-1:]
        elif token == b",":
            if path and isinstance(path[-1], int):
                path[-1] += 1
        elif match[2] is not None:
            path[-1:] = [_key(match[1])]
        elif len(path) <= _DEPTH_MAX:
            return replace(path, token)
        return token

    return _TOKEN.sub(visit, text)


def _key(token: bytes) -> str:
    try:
        return str(json.loads(token)) if b"\\" in token else token[1:-1].decode()
    except ValueError:
        return ""
