"""Selects the driver from the type of a handler's transaction, and imports only that one."""

import sqlite3
from functools import partial

from .._native import Settings
from .._route import Route
from .base import Driver
from .sqlite import Sqlite


def validate(route: Route) -> None:
    """Raises TypeError for an unsupported handler."""
    kind, name = route.transaction_type, route.handler.name
    if kind is None:
        return

    class_name = getattr(kind, "__name__", "")
    is_known = class_name.removeprefix("Async") in ("Connection", "Session")
    if not is_known or _package(kind) not in ("sqlite3", "psycopg", "sqlalchemy"):
        raise TypeError(
            f"annotate the second parameter of {name} as sqlite3.Connection, psycopg.Connection, "
            "SQLAlchemy's Session or Connection, or one of their Async variants"
        )

    if class_name.startswith("Async") != route.handler.is_async:
        keyword = "def" if route.handler.is_async else "async def"
        raise TypeError(f"{name} takes a {_package(kind)} {class_name}: define it with `{keyword}`")


def select(route: Route, database: object, settings: Settings) -> Driver:
    kind, is_async = route.transaction_type, route.handler.is_async
    if database is not None and kind in (None, sqlite3.Connection):
        raise TypeError("database= is for handlers that take a psycopg or SQLAlchemy transaction")

    if kind is None:
        return Driver("coordinator", None)
    if kind is sqlite3.Connection:
        return Driver("sqlite", partial(Sqlite, settings.sqlite_path()))

    if _package(kind) == "psycopg":
        from . import psycopg

        return psycopg.driver(is_async, database, settings)

    from . import sqlalchemy

    return sqlalchemy.driver(kind, is_async, database, settings)


def _package(kind: type) -> str:
    return kind.__module__.partition(".")[0]
