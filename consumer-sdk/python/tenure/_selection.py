"""Which records of a topic a handler takes."""

import json
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

When = Mapping[str, object]


class Selection(NamedTuple):
    """Values of one name are alternatives."""

    topic: str
    headers: list[tuple[str, bytes]]
    fields: list[tuple[str, str]]

    @classmethod
    def parse(cls, topic: object, headers: When | None, fields: When | None) -> "Selection":
        if not isinstance(topic, str):
            raise TypeError('name one topic or pattern, as in @service.on("orders") or "^orders"')

        texts = [(path, value.decode()) for path, value in _alternatives("when_field", fields)]
        return cls(topic, _alternatives("when_header", headers), texts)

    def covers(self, other: "Selection") -> bool:
        """Finds the plain cases at registration. Rust finds the rest at the start."""
        return self in (other, Selection(other.topic, [], []))


def _alternatives(keyword: str, when: When | None) -> list[tuple[str, bytes]]:
    if not isinstance(when, Mapping | None):
        raise TypeError(f'{keyword} is a mapping, such as {{"type": "created"}}')

    pairs: list[tuple[str, bytes]] = []
    for name, given in (when or {}).items():
        values = list(given) if isinstance(given, list | tuple | set | frozenset) else [given]
        if not values:
            raise ValueError(f"{keyword} has no value for {name!r}")
        pairs += [(name, _as_bytes(value)) for value in values]
    return pairs


def _as_bytes(value: object) -> bytes:
    if isinstance(value, Enum):
        value = value.value
    if isinstance(value, bytes):
        return value
    if not isinstance(value, str | int):
        raise TypeError(f"a header or field is compared with text or an integer, not {value!r}")
    return (value if isinstance(value, str) else json.dumps(value)).encode()
