"""Gives pydantic a time of Kafka Connect in ISO 8601, because it would guess a number's unit."""

from .shape import TIMES, Shape
from .text import InvalidRecord, Path, replace_values

# A JSON Pointer, the number there, and its civil and its absolute text; see `TimeValue` in Rust.
Time = tuple[str, str, str | None, str | None]


def write_times(text: bytes, shape: Shape, times: list[Time], root: str) -> bytes:
    """Replaces the `times` that are in a time field. `root` is the pointer of the payload."""
    literals = {literal.encode() for _, literal, _, _ in times}
    by_pointer = {root + pointer: (civil, absolute) for pointer, _, civil, absolute in times}

    def replace(path: Path, token: bytes) -> bytes:
        texts = by_pointer.get(_pointer(path)) if token in literals else None
        if texts is None or not (field := shape.at(path)).kinds & TIMES:
            return token

        civil, absolute = texts
        chosen = absolute if field.has_absolute_time() else civil
        if chosen is None:
            problem = f"{token[:60].decode()} is out of range for its field"
            raise InvalidRecord(": ".join([*map(str, path), problem]))
        return f'"{chosen}"'.encode()

    return replace_values(text, replace)


def _pointer(path: Path) -> str:
    return "".join("/" + str(key).replace("~", "~0").replace("/", "~1") for key in path)
