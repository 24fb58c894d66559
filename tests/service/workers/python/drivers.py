"""How each driver runs a statement. A function imports only its own library."""

import os
import sys
from collections.abc import Callable
from contextlib import closing
from typing import NamedTuple
from urllib.parse import urlsplit

URL = os.environ["DATABASE_URL"]


class Driver(NamedTuple):
    transaction: type
    inside: Callable
    """Runs a statement in the handler's transaction."""
    outside: Callable
    """Runs a statement on a new connection. Async if the handler must be."""
    database: object = None
    open_database: Callable | None = None
    """Creates a pool that needs the service's event loop."""


def sqlite3():
    import sqlite3

    def outside(sql):
        with closing(sqlite3.connect(URL.removeprefix("sqlite:"))) as connection:
            connection.execute(sql)

    return Driver(sqlite3.Connection, lambda tx, sql: tx.execute(sql), outside)


def psycopg():
    import psycopg

    def outside(sql):
        with psycopg.connect(URL) as connection:
            connection.execute(sql)

    return Driver(psycopg.Connection, lambda tx, sql: tx.execute(sql), outside)


def psycopg_pool():
    from psycopg_pool import ConnectionPool

    return psycopg()._replace(database=ConnectionPool(URL, min_size=10, open=True))


def psycopg_async():
    import psycopg

    async def outside(sql):
        async with await psycopg.AsyncConnection.connect(URL) as connection:
            await connection.execute(sql)

    return Driver(psycopg.AsyncConnection, lambda tx, sql: tx.execute(sql), outside)


def sqlalchemy(library="psycopg"):
    from sqlalchemy import NullPool, create_engine, text
    from sqlalchemy.orm import Session

    url = URL.replace("postgres:", f"postgresql+{library}:")
    unpooled = create_engine(url, poolclass=NullPool)

    def outside(sql):
        with unpooled.connect() as connection:
            connection.execute(text(sql))

    return Driver(Session, lambda tx, sql: tx.execute(text(sql)), outside, create_engine(url))


def sqlalchemy_async(library="psycopg"):
    from sqlalchemy import NullPool, text
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    url = URL.replace("postgres:", f"postgresql+{library}:")

    async def outside(sql):
        async with create_async_engine(url, poolclass=NullPool).connect() as connection:
            await connection.execute(text(sql))

    engine = create_async_engine(url)
    return Driver(AsyncSession, lambda tx, sql: tx.execute(text(sql)), outside, engine)


def sqlalchemy_psycopg2():
    return sqlalchemy("psycopg2")


def sqlalchemy_asyncpg():
    return sqlalchemy_async("asyncpg")


def scoped_session():
    from sqlalchemy import orm

    driver = sqlalchemy()
    return _through(orm.scoped_session(orm.sessionmaker(driver.database)), driver)


def async_scoped_session():
    from asyncio import current_task

    from sqlalchemy.ext import asyncio as orm

    driver = sqlalchemy_async()
    sessions = orm.async_sessionmaker(driver.database)
    return _through(orm.async_scoped_session(sessions, current_task), driver)


def flask_sqlalchemy():
    from flask import Flask
    from flask_sqlalchemy import SQLAlchemy

    driver, app = sqlalchemy(), Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = driver.database.url
    return _through(SQLAlchemy(app).session, driver)._replace(database=app)


def _through(session, driver):
    """The handler ignores its transaction, and uses the global session."""
    return driver._replace(inside=lambda _, sql: driver.inside(session, sql), database=session)


def sqlalchemy_from_url():
    """The service creates the engine, with the first of its libraries that can be imported."""
    from sqlalchemy import text
    from sqlalchemy.orm import Session

    def outside(sql):
        raise NotImplementedError

    return Driver(Session, lambda tx, sql: tx.execute(text(sql)), outside)


def sqlalchemy_async_from_url():
    from sqlalchemy.ext.asyncio import AsyncSession

    async def outside(sql):
        raise NotImplementedError

    return sqlalchemy_from_url()._replace(transaction=AsyncSession, outside=outside)


def sqlalchemy_psycopg2_from_url():
    sys.modules["psycopg"] = None
    return sqlalchemy_from_url()


def sqlalchemy_asyncpg_from_url():
    sys.modules["psycopg"] = None
    return sqlalchemy_async_from_url()


def asyncpg():
    import asyncpg

    async def outside(sql):
        connection = await asyncpg.connect(URL)
        try:
            await connection.execute(sql)
        finally:
            connection.terminate()

    return Driver(asyncpg.Connection, lambda tx, sql: tx.execute(sql), outside)


def asyncpg_pool():
    from asyncpg import create_pool

    return asyncpg()._replace(open_database=lambda: create_pool(URL))


def django(**entries):
    url = urlsplit(URL)
    server = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
    return _django({"ENGINE": "django.db.backends.postgresql", **server, **entries})


def django_pool():
    return django(OPTIONS={"pool": {"min_size": 10}})


def django_sqlite():
    return _django({"ENGINE": "django.db.backends.sqlite3", "NAME": URL.removeprefix("sqlite:")})


def _django(database):
    import django
    from django.conf import settings
    from django.db import connections
    from tenure.django import Connection

    settings.configure(DATABASES={"default": database})
    django.setup()

    def inside(tx, sql):
        with tx.cursor() as cursor:
            cursor.execute(sql)

    def outside(sql):
        with closing(connections.create_connection("default")) as connection:
            inside(connection, sql)

    return Driver(Connection, inside, outside)
