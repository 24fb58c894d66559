"""Describes for Rust what a type expects at each position of a JSON text."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

Schema = Mapping[str, Any]

_ANY: Schema = {"type": "any"}
_RECORDS = {"model-fields", "typed-dict", "dataclass-args", "arguments", "named-tuple"}
_SEQUENCES = {"list", "set", "frozenset", "deque", "generator", "tuple"}
_MAPPINGS = {"dict", "frozendict", "ordered-dict", "counter"}
_SCALARS = {"none", "bool", "int", "float", "decimal", "str", "bytes", "literal", "enum", "uuid"}
_TIMES = {"date", "time", "datetime", "timedelta"}


class Choice(NamedTuple):
    """As `Choice` in Rust."""

    kind: str
    is_preprocessed: bool
    members: dict[str | None, list[int]]
    items: dict[int | None, list[int]]


class _Node(NamedTuple):
    schema: Schema
    # A validator of the user's sees the value first, and may move it.
    is_preprocessed: bool = False
    allows_extra: bool = False


class Choices:
    """The alternatives at all positions of a core schema of pydantic."""

    def __init__(self, schema: Schema) -> None:
        self._definitions = {each["ref"]: each for each in _descendants(schema) if "ref" in each}
        self._nodes: list[_Node] = []
        self._indexes: dict[tuple[int, bool, bool], int] = {}
        self.roots = self._add(_Node(schema))

        # Describing a node adds its children to the list.
        self.all = [self._describe(node) for node in self._nodes]

    def has_member(self, name: str) -> bool:
        """Whether the type reads this member of the outermost object."""
        return any(self.all[root].members.keys() & {name, None} for root in self.roots)

    def _add(self, node: _Node) -> list[int]:
        """Returns the indexes of its alternatives. A recursive type repeats them."""
        found = []
        for leaf in self._expand(node, ()):
            identity = id(leaf.schema), leaf.is_preprocessed, leaf.allows_extra
            if identity not in self._indexes:
                self._indexes[identity] = len(self._nodes)
                self._nodes.append(leaf)
            found.append(self._indexes[identity])
        return found

    def _describe(self, node: _Node) -> Choice:
        choice = Choice(_kind(node.schema), node.is_preprocessed, {}, {})
        for key, schema in _children(node):
            found = self._add(_Node(schema, node.is_preprocessed))
            if isinstance(key, str) or key is str:
                choice.members.setdefault(key if isinstance(key, str) else None, []).extend(found)
            else:
                # An alias that counts from the end can mean any item.
                index = key if isinstance(key, int) and key >= 0 else None
                choice.items.setdefault(index, []).extend(found)

        if choice.kind == "any" or node.is_preprocessed:
            untyped = self._add(_Node(_ANY, node.is_preprocessed))
            choice.members.setdefault(None, untyped)
            choice.items.setdefault(None, untyped)
        return choice

    def _expand(self, node: _Node, seen: tuple[str, ...]) -> Iterator[_Node]:
        schema, is_preprocessed, allows_extra = node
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
        elif kind in _RECORDS | _SEQUENCES | _MAPPINGS | _SCALARS | _TIMES:
            yield _Node(schema, is_preprocessed, allows_extra)
            return
        else:
            names = ("schema", "lax_schema", "json_schema", "arguments_schema")
            inner = [schema[name] for name in names if name in schema][:1]
            if not inner:
                yield _Node(_ANY, is_preprocessed)

        for each in inner:
            yield from self._expand(_Node(each, is_preprocessed, allows_extra), seen)


def _kind(schema: Schema) -> str:
    kind: str = schema["type"]
    if kind in ("datetime", "timedelta") and schema.get("tz_constraint") != "naive":
        return "absolute"
    return "civil" if kind in _TIMES else kind


def _children(node: _Node) -> Iterator[tuple[str | int | type, Schema]]:
    """The key `str` stands for all other names, and `int` for all other indexes."""
    schema, kind = node.schema, node.schema["type"]
    if kind in _RECORDS:
        yield from _fields(schema)
        if node.allows_extra:
            yield str, schema.get("extras_schema", _ANY)
    elif kind in _MAPPINGS:
        yield str, schema.get("values_schema", _ANY)
    elif kind == "tuple":
        items = schema["items_schema"]
        variadic = schema.get("variadic_item_index", len(items))
        yield from enumerate(items[:variadic])
        yield from ((int, item) for item in items[variadic:][:1])
    elif kind in _SEQUENCES:
        yield int, schema.get("items_schema", _ANY)


def _fields(schema: Schema) -> Iterator[tuple[str | int, Schema]]:
    fields = schema.get("fields", schema.get("arguments_schema", []))
    named = fields.items() if isinstance(fields, Mapping) else [(f["name"], f) for f in fields]

    for index, (name, field) in enumerate(named):
        paths = _alias_paths(field.get("validation_alias", field.get("alias")))
        if name is not None:
            paths.append([name])
        if schema["type"] in ("arguments", "named-tuple"):
            paths.append([index])

        for first, *rest in paths:
            nested = {"schema": field["schema"], "validation_alias": rest}
            yield (
                first,
                {"type": "typed-dict", "fields": {None: nested}} if rest else field["schema"],
            )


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
