"""Selects the driver from the type of a handler's transaction, and imports only that one."""

import sys
from functools import partial

from .._log import logger
from .._native import Settings
from .._route import Route
from .base import Driver
from .sqlite import Sqlite

# Whether each supported class, by package and name, needs an async handler.
IS_ASYNC = {
    ("sqlite3", "Connection"): False,
    ("psycopg", "Connection"): False,
    ("psycopg", "AsyncConnection"): True,
    ("asyncpg", "Connection"): True,
    ("asyncpg", "PoolConnectionProxy"): True,
    ("sqlalchemy", "Connection"): False,
    ("sqlalchemy", "Session"): False,
    ("sqlalchemy", "AsyncConnection"): True,
    ("sqlalchemy", "AsyncSession"): True,
    ("django", "BaseDatabaseWrapper"): False,
}


def validate(route: Route) -> None:
    """Raises TypeError for an unsupported handler."""
    kind, name = route.transaction_type, route.handler.name
    if kind is None:
        return

    if not (known := _known_base(kind)):
        raise TypeError(
            f"annotate the second parameter of {name} as sqlite3.Connection, psycopg.Connection, "
            "asyncpg.Connection, tenure.django.Connection, SQLAlchemy's Session or Connection, "
            "or one of their Async variants"
        )

    if IS_ASYNC[known] != route.handler.is_async:
        keyword = "def" if route.handler.is_async else "async def"
        raise TypeError(f"{name} takes a {' '.join(known)}: define it with `{keyword}`")

    if known[0] == "sqlalchemy" and sys.modules["sqlalchemy"].__version__.startswith("1."):
        raise TypeError(f"{name} uses SQLAlchemy 1: install version 2.0.30 or later")


def package_of(route: Route) -> str | None:
    known = _known_base(route.transaction_type)
    return known[0] if known else None


def select(route: Route, database: object, configured: object, settings: Settings) -> Driver:
    """`database` is the service's own, which is `configured`, or that of a drill."""
    package = package_of(route)
    if settings.has_database_login and (package == "django" or database is not None):
        logger.warning(
            "DATABASE_USER_FILE, DATABASE_PASSWORD_FILE and DATABASE_PASSWORD_COMMAND are ignored, "
            "because the application makes its own connections"
        )
    if package == "django":
        from . import django

        return django.driver(database)

    driver = _select_other(route, database, configured, settings)
    if not getattr(getattr(sys.modules.get("django.apps"), "apps", None), "ready", False):
        return driver

    from . import django_renewal

    logger.warning("Django's ORM is not fenced unless handlers take `tx: tenure.django.Connection`")
    return django_renewal.with_cleanup(driver)


def _select_other(route: Route, database: object, configured: object, settings: Settings) -> Driver:
    package = package_of(route)
    is_async = route.handler.is_async
    if database is not None and package in (None, "sqlite3"):
        raise TypeError(
            "database= is for handlers that take a psycopg, asyncpg, SQLAlchemy or Django "
            "transaction"
        )

    if route.transaction_type is None:
        return Driver("coordinator", None)
    if package == "sqlite3":
        return Driver("sqlite", partial(Sqlite, settings.sqlite_path()))

    if package == "psycopg":
        from . import psycopg

        return psycopg.driver(is_async, database, settings)

    if package == "asyncpg":
        from . import asyncpg

        return asyncpg.driver(database, settings)

    from . import sqlalchemy

    return sqlalchemy.driver(route.transaction_type, is_async, database, configured, settings)


def _known_base(kind: object) -> tuple[str, str] | None:
    bases = getattr(kind, "__mro__", ())
    names = ((base.__module__.partition(".")[0], base.__name__) for base in bases)
    return next((name for name in names if name in IS_ASYNC), None)
