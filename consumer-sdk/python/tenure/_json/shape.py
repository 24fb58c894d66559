"""Finds what a type expects at each position of a JSON text, from pydantic's core schema."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

Schema = Mapping[str, Any]

_ANY: Schema = {"type": "any"}
_RECORDS = {"model-fields", "typed-dict", "dataclass-args", "arguments", "named-tuple"}
_SEQUENCES = {"list", "set", "frozenset", "deque", "generator", "tuple"}
_MAPPINGS = {"dict", "frozendict", "ordered-dict", "counter"}
_SCALARS = {"none", "bool", "int", "float", "decimal", "str", "bytes", "literal", "enum", "uuid"}
TIMES = {"date", "time", "datetime", "timedelta"}


class _Choice(NamedTuple):
    schema: Schema
    # A validator of the user's sees the value first, and may move it.
    is_preprocessed: bool = False
    allows_extra: bool = False


class Shape:
    """The alternatives at one position. There are none where the type ignores the value."""

    def __init__(self, choices: list[_Choice], definitions: dict[str, Schema]) -> None:
        self._definitions = definitions
        self._choices = [leaf for choice in choices for leaf in self._expand(choice, ())]
        self._children: dict[str | int, Shape] = {}

        self.kinds = frozenset(choice.schema["type"] for choice in self._choices)
        self.is_preprocessed = any(choice.is_preprocessed for choice in self._choices)

    @staticmethod
    def of(schema: Schema) -> "Shape":
        definitions = {each["ref"]: each for each in _descendants(schema) if "ref" in each}
        return Shape([_Choice(schema)], definitions)

    def contains(self, kind: str) -> bool:
        """Whether the kind occurs at any depth."""
        roots = [*(choice.schema for choice in self._choices), *self._definitions.values()]
        return any(each["type"] == kind for each in _descendants(roots))

    def has_absolute_time(self) -> bool:
        """Whether an alternative is an instant or a duration."""
        return any(
            schema["type"] in ("datetime", "timedelta") and schema.get("tz_constraint") != "naive"
            for schema, _, _ in self._choices
        )

    def at(self, path: list[str | int]) -> "Shape":
        shape = self
        for key in path:
            shape = shape.child(key)
        return shape

    def child(self, key: str | int) -> "Shape":
        if (known := self._children.get(key)) is not None:
            return known

        choices = [
            _Choice(schema, choice.is_preprocessed)
            for choice in self._choices
            for schema in _members(choice, key)
        ]
        child = Shape(choices, self._definitions)
        # Records choose the keys, so the cache needs a limit.
        if len(self._children) < 64 and all(choice.schema is not _ANY for choice in self._choices):
            self._children[key] = child
        return child

    def _expand(self, choice: _Choice, seen: tuple[str, ...]) -> Iterator[_Choice]:
        schema, is_preprocessed, allows_extra = choice
        kind = schema["type"]
        is_preprocessed |= kind in ("function-before", "function-wrap")
        is_preprocessed |= bool(schema.get("custom_init"))
        allows_extra |= schema.get("config", {}).get("extra_fields_behavior") == "allow"
        allows_extra |= schema.get("extra_behavior") == "allow"

        if kind == "definition-ref":
            name = schema["schema_ref"]
            inner = [] if name in seen else [self._definitions.get(name, _ANY)]
            seen = (*seen, name)
        elif kind == "union":
            inner = [each[0] if isinstance(each, tuple) else each for each in schema["choices"]]
        elif kind == "tagged-union":
            inner = [each for each in schema["choices"].values() if isinstance(each, Mapping)]
        elif kind == "chain":
            inner = schema["steps"][:1]
        elif kind in _RECORDS | _SEQUENCES | _MAPPINGS | _SCALARS | TIMES:
            yield _Choice(schema, is_preprocessed, allows_extra)
            return
        else:
            names = ("schema", "lax_schema", "json_schema", "arguments_schema")
            inner = [schema[name] for name in names if name in schema][:1]
            if not inner:
                yield _Choice(_ANY, is_preprocessed)

        for each in inner:
            yield from self._expand(_Choice(each, is_preprocessed, allows_extra), seen)


def _members(choice: _Choice, key: str | int) -> list[Schema]:
    schema, kind = choice.schema, choice.schema["type"]
    found = []
    if kind in _RECORDS:
        found = list(_fields(schema, key))
        if not found and choice.allows_extra:
            found = [schema.get("extras_schema", _ANY)]
    elif kind in _MAPPINGS and isinstance(key, str):
        found = [schema.get("values_schema", _ANY)]
    elif kind == "tuple" and isinstance(key, int):
        items = schema["items_schema"]
        found = items[min(key, schema.get("variadic_item_index", key)) :][:1]
    elif kind in _SEQUENCES and isinstance(key, int):
        found = [schema.get("items_schema", _ANY)]

    return found or ([_ANY] if kind == "any" or choice.is_preprocessed else [])


def _fields(schema: Schema, key: str | int) -> Iterator[Schema]:
    fields = schema.get("fields", schema.get("arguments_schema", []))
    named = fields.items() if isinstance(fields, Mapping) else [(f["name"], f) for f in fields]

    for index, (name, field) in enumerate(named):
        paths = [[name], *_alias_paths(field.get("validation_alias", field.get("alias")))]
        if schema["type"] in ("arguments", "named-tuple"):
            paths.append([index])

        for first, *rest in paths:
            if first == key and rest:
                nested = {"schema": field["schema"], "validation_alias": rest}
                yield {"type": "typed-dict", "fields": {None: nested}}
            elif first == key:
                yield field["schema"]


def _alias_paths(alias: Any) -> list[list[str | int]]:
    if not alias:
        return []
    if isinstance(alias, str):
        return [[alias]]
    return list(alias) if isinstance(alias[0], list) else [alias]


def _descendants(value: Any) -> Iterator[Schema]:
    if isinstance(value, Mapping):
        is_schema = isinstance(value.get("type"), str)
        if is_schema:
            yield value
        for name, each in value.items():
            if not (is_schema and name in ("default", "metadata", "serialization", "config")):
                yield from _descendants(each)
    elif isinstance(value, list | tuple):
        for each in value:
            yield from _descendants(each)
