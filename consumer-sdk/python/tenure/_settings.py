"""Turns keyword arguments into the variables that Rust parses."""

import difflib
import os
from collections.abc import Mapping, Sequence
from datetime import timedelta

from ._native import Error, Settings

Setting = str | int | timedelta | os.PathLike[str] | Sequence[str] | None

POOL_SHARE_DEFAULT = 16
VARIABLES = {name.removeprefix("TENURE_").lower(): name for name in Settings.variables()}


def environment() -> dict[str, Setting]:
    return {keyword: os.environ.get(name) for keyword, name in VARIABLES.items()}


def parse(group: str, keywords: Mapping[str, Setting]) -> Settings:
    for unknown in keywords.keys() - VARIABLES.keys():
        known = difflib.get_close_matches(unknown, VARIABLES) or VARIABLES
        raise TypeError(f"unknown setting {unknown!r}; use one of: {', '.join(known)}")

    return Settings(group, {VARIABLES[name]: _text(value) for name, value in keywords.items()})


def fit_pool(keywords: dict[str, Setting], size: int) -> dict[str, Setting]:
    """Keeps handlers from queuing for the connection that registers epochs."""
    if size < 2:
        raise Error("the pool must allow at least 2 connections, because Tenure keeps one")

    wanted = int(_text(keywords.get("connections_max")).strip() or POOL_SHARE_DEFAULT)
    return keywords | {"connections_max": min(wanted, size)}


def _text(value: Setting) -> str:
    match value:
        case None:
            return ""
        case timedelta():
            return f"{value // timedelta(microseconds=1)}us"
        case os.PathLike():
            return os.fspath(value)
        case [*items]:
            return ",".join(items)
    return str(value)
