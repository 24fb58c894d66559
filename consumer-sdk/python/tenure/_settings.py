"""Turns keyword arguments into the variables that Rust parses."""

import difflib
import os
from collections.abc import Mapping, Sequence
from datetime import timedelta

from ._native import Error, Settings

Setting = str | int | timedelta | os.PathLike[str] | Sequence[str] | Mapping[str, object] | None

POOL_SHARE_DEFAULT = 16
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


def fit_pool(keywords: dict[str, Setting], size: int) -> dict[str, Setting]:
    """Keeps handlers from queuing for the connection that registers epochs."""
    if size < 2:
        raise Error("the pool must allow at least 2 connections, because Tenure keeps one")

    given = _text("connections_max", keywords.get("connections_max"))
    wanted = int(given.strip() or POOL_SHARE_DEFAULT)
    return keywords | {"connections_max": min(wanted, size)}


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
