"""Writes JSON without changing a value. `docs/reference/publishing.md` describes the encoding.

pydantic writes the text, so that a model's aliases and serializers apply. Each part of the value is
then compared with what was written for it.
"""

import dataclasses
import json
import math
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator, Mapping
from datetime import datetime, time
from enum import Enum
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any

from pydantic import BaseModel, RootModel, TypeAdapter
from pydantic_core import PydanticSerializationError, to_json

_ADAPTER = TypeAdapter[Any](Any)
_SECRET_MASK = "*" * 10


def encode_json(value: object) -> bytes:
    """Raises an error if a reader would get another value."""
    value = _without_iterators(value)
    text = _ADAPTER.serializer.to_json(value, by_alias=True, fallback=_untyped_text)

    comparison = _Comparison()
    written = comparison.correct(value, json.loads(text, object_pairs_hook=_object), "value")
    return to_json(written) if comparison.has_corrected else text


def _untyped_text(value: object) -> str:
    """Older versions of pydantic write addresses and secrets only in fields of their type."""
    if isinstance(value, IPv4Address | IPv6Address | IPv4Network | IPv6Network):
        return str(value)
    if hasattr(value, "get_secret_value"):
        return _SECRET_MASK
    raise PydanticSerializationError(f"Unable to serialize unknown type: {type(value)}")


def _without_iterators(value: Any) -> Any:
    """Copies the plain containers, because an iterator can be read only once."""
    if type(value) in (list, tuple, deque) or isinstance(value, Iterator):
        return [_without_iterators(each) for each in value]
    if type(value) in (dict, OrderedDict, defaultdict):
        return {key: _without_iterators(each) for key, each in value.items()}
    return value


def _object(members: list[tuple[str, Any]]) -> dict[str, Any]:
    result = dict(members)
    if len(result) < len(members):
        [(name, _)] = Counter(name for name, _ in members).most_common(1)
        raise ValueError(
            f'an object has two members named "{name}", and a reader would lose one: '
            "rename or remove it"
        )
    return result


class _Comparison:
    """Where a serializer has written another shape than the value has, its result stands."""

    def __init__(self) -> None:
        self.has_corrected = False

    def correct(self, value: Any, written: Any, path: str, wants_null: bool = False) -> Any:
        """Returns `written`, with the floats that pydantic has replaced by `null`."""
        if value is None or type(value) in (str, int, bool):
            return written
        if isinstance(value, float):
            if written is not None or math.isfinite(value) or wants_null:
                return written
            self.has_corrected = True
            return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"

        config = getattr(value, "model_config", None) or getattr(value, "__pydantic_config__", None)
        if isinstance(config, dict):
            wants_null = config.get("ser_json_inf_nan") == "null"

        if isinstance(value, Enum):
            return self.correct(value.value, written, path, wants_null)
        if isinstance(value, RootModel):
            return self.correct(value.root, written, path, wants_null)

        for place, part in _parts(value, written, path):
            inner = f"{path}[{place}]" if isinstance(place, int) else f"{path}.{place}"
            written[place] = self.correct(part, written[place], inner, wants_null)
        return written


def _parts(value: Any, written: Any, path: str) -> list[tuple[Any, Any]]:
    """Each part of `value`, with its index or name in `written`."""
    if isinstance(written, list):
        if isinstance(value, list | tuple | set | frozenset | deque):
            return list(enumerate(value)) if len(value) == len(written) else []
    elif isinstance(written, dict):
        if isinstance(value, Mapping):
            return _entries(value, written, path)
        if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
            return _fields(value, written, path)

    if problem := _problem(value, written):
        raise ValueError(f"{path} {problem}")
    return []


def _entries(value: Mapping[Any, Any], written: dict[str, Any], path: str) -> list[tuple[str, Any]]:
    if all(type(key) is str and key in written for key in value):
        return list(value.items())

    entries = list(value.items())
    names = [next(iter(_ADAPTER.dump_python({key: 0}, mode="json"))) for key, _ in entries]
    found = [(name, *entry) for name, entry in zip(names, entries, strict=True) if name in written]

    for name, key, _ in found:
        is_compound = isinstance(key, tuple | frozenset | BaseModel) or dataclasses.is_dataclass(
            key
        )
        if key is None or is_compound:
            raise ValueError(f"{path} has a key of type {type(key).__name__}: convert it to str")
        if problem := _problem(key, name):
            raise ValueError(f"a key of {path} {problem}")
    return [(name, each) for name, _, each in found]


def _fields(value: Any, written: dict[str, Any], path: str) -> list[tuple[str, Any]]:
    kind, *bases = type(value).__mro__
    names = _field_names(kind)

    if unloaded := _unloaded_fields(value):
        raise ValueError(
            f"{path} is a {kind.__name__} whose session has not loaded {', '.join(unloaded)}, "
            "as after a commit: call session.refresh() on it first"
        )

    # pydantic writes only the fields of the class that the containing model declares.
    if names.keys() - written.keys():
        declared = [base for base in bases if base is BaseModel or _field_names(base)]
        if any(written.keys() <= _field_names(base).keys() for base in declared):
            lost = _ADAPTER.dump_python(value, by_alias=True).keys() - written.keys()
            if lost:
                raise ValueError(
                    f"{path} is a {kind.__name__} in a field for its base class, and would lose "
                    f"{', '.join(sorted(lost))}: declare the field with SerializeAsAny, or convert "
                    "the value to the base class"
                )

    extra = getattr(value, "__pydantic_extra__", None) or {}
    parts = {
        each: getattr(value, names[each]) if each in names else extra.get(each) for each in written
    }

    # A serializer may have returned `None` on purpose, or have made a float of another type.
    nulls = [name for name, part in parts.items() if part is not None and written[name] is None]
    serialized = _ADAPTER.dump_python(value, by_alias=True) if nulls else None
    if isinstance(serialized, dict):
        parts |= {name: serialized[name] for name in nulls if name in serialized}
    return list(parts.items())


def _unloaded_fields(value: Any) -> list[str]:
    """SQLModel loads expired and deferred columns at their next use, and pydantic omits them."""
    state = getattr(value, "__dict__", {}).get("_sa_instance_state")
    if state is None or not state.has_identity:
        return []

    fields, unloaded = getattr(type(value), "model_fields", {}), state.unloaded
    return [name for name, info in fields.items() if name in unloaded and not info.exclude]


@lru_cache(maxsize=1024)
def _field_names(kind: Any) -> dict[str, str]:
    """The attribute for each name in the JSON of a model or a dataclass."""
    if issubclass(kind, BaseModel):
        fields = getattr(kind, "model_fields", {})
    elif dataclasses.is_dataclass(kind):
        plain = dict.fromkeys(field.name for field in dataclasses.fields(kind))
        fields = plain | getattr(kind, "__pydantic_fields__", {})
    else:
        return {}

    names = {
        getattr(info, "serialization_alias", None) or name: name for name, info in fields.items()
    }
    computed = getattr(getattr(kind, "__pydantic_decorators__", None), "computed_fields", {})
    return names | {each.info.alias or name: name for name, each in computed.items()}


def _problem(value: Any, written: Any) -> str | None:
    """Why `written` is not `value`, whose parts cannot be compared."""
    if hasattr(value, "get_secret_value") and written and written in (str(value), _SECRET_MASK):
        return "is a secret, and would be sent as a mask: pass get_secret_value(), or exclude it"

    if isinstance(value, str | PurePath) and any(
        "\ud800" <= each <= "\udfff" for each in str(value)
    ):
        return "contains a surrogate, which UTF-8 cannot encode"

    if isinstance(value, datetime | time) and isinstance(written, str):
        offset = value.utcoffset()
        if offset and offset.total_seconds() % 60:
            return "has seconds in its UTC offset, which RFC 3339 lacks: convert it to UTC"

    if isinstance(value, Iterator) and any(
        word in json.dumps(written) for word in ("null", _SECRET_MASK)
    ):
        return "is an iterator whose items may have changed: declare its field as a list"
    return None
