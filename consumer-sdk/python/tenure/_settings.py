"""Turns keyword arguments into the variables that Rust parses."""

import difflib
import os
from collections.abc import Mapping, Sequence
from datetime import timedelta

from ._native import Settings, share_of_pool

Setting = str | int | timedelta | os.PathLike[str] | Sequence[str] | Mapping[str, object] | None

VARIABLES = {name.removeprefix("TENURE_").lower(): name for name in Settings.variables()}


def over_environment(keywords: Mapping[str, Setting]) -> dict[str, Setting]:
    """Returns the variables, with the keywords taking precedence."""
    variables: dict[str, Setting] = {key: os.environ.get(name) for key, name in VARIABLES.items()}
    properties = keywords.get("kafka_config")
    if isinstance(properties, Mapping) and "bootstrap.servers" in properties:
        variables["kafka_bootstrap"] = None
    return variables | dict(keywords)


def parse(group: str, keywords: Mapping[str, Setting]) -> Settings:
    for unknown in keywords.keys() - VARIABLES.keys():
        known = difflib.get_close_matches(unknown, VARIABLES) or VARIABLES
        raise TypeError(f"unknown setting {unknown!r}; use one of: {', '.join(known)}")

    keywords, kafka = dict(keywords), None
    if isinstance(properties := keywords.get("kafka_config"), Mapping):
        keywords["kafka_config"], kafka = None, _kafka_properties(properties)
    if isinstance(labels := keywords.get("labels"), Mapping):
        keywords["labels"] = [f"{name}={value}" for name, value in labels.items()]

    variables = {VARIABLES[name]: _text(name, value) for name, value in keywords.items()}
    return Settings(group, variables, kafka)


def parse_for_pool(group: str, keywords: dict[str, Setting], size: int) -> Settings:
    """Limits the service to its share of the application's pool."""
    is_set = bool(_text("connections_max", keywords.get("connections_max")).strip())
    share = share_of_pool(parse(group, keywords), is_set, size)
    return parse(group, keywords | {"connections_max": share})


def _kafka_properties(properties: Mapping[str, object]) -> list[tuple[str, str]]:
    pairs = []
    for name, value in properties.items():
        match value:
            case None:
                continue
            case bool():
                text = str(value).lower()
            case str() | int() | float() | os.PathLike() | [*_]:
                text = _text(name, value)
            case _:
                raise TypeError(
                    f"Kafka property {name} must be a string, a number, a path or a list, "
                    f"not a {type(value).__name__}"
                )
        pairs.append((name, text))
    return pairs


def _text(name: str, value: object) -> str:
    match value:
        case Mapping():
            raise TypeError(f"{name} cannot be a mapping; only kafka_config and labels can")
        case None:
            return ""
        case timedelta():
            return f"{value // timedelta(microseconds=1)}us"
        case os.PathLike():
            return str(os.fspath(value))
        case [*items]:
            return ",".join(map(str, items))
    return str(value)
