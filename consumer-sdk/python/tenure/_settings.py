"""Turns keyword arguments into the variables that Rust parses."""

import difflib
import os
from collections.abc import Mapping, Sequence
from datetime import timedelta

from ._native import Settings

Setting = str | int | timedelta | os.PathLike[str] | Sequence[str] | None

VARIABLES = {name.removeprefix("TENURE_").lower(): name for name in Settings.variables()}


def environment() -> dict[str, Setting]:
    return {keyword: os.environ.get(name) for keyword, name in VARIABLES.items()}


def parse(group: str, keywords: Mapping[str, Setting]) -> Settings:
    for unknown in keywords.keys() - VARIABLES.keys():
        known = difflib.get_close_matches(unknown, VARIABLES) or VARIABLES
        raise TypeError(f"unknown setting {unknown!r}; use one of: {', '.join(known)}")

    return Settings(group, {VARIABLES[name]: _text(value) for name, value in keywords.items()})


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
