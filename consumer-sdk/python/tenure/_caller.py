"""Refuses a drill inside a test's transaction, whose rows its connections could not see."""

from typing import Any

from ._native import Error

PROBLEM = (
    "a drill cannot run inside the test's transaction, because it commits on other connections"
)
ALTERNATIVE = "or call the handler directly, inside tenure.testing.Capture"


def refuse_atomic(alias: object) -> None:
    from django.db import connections

    if isinstance(alias, str) and alias in connections and connections[alias].in_atomic_block:
        raise Error(
            f"{PROBLEM}: use TransactionTestCase or pytest.mark.django_db(transaction=True), "
            f"{ALTERNATIVE}"
        )


async def refuse_atomic_async(alias: object) -> None:
    from asgiref.sync import sync_to_async

    await sync_to_async(refuse_atomic)(alias)


async def refuse_uncommitted(database: Any) -> None:
    """For SQLAlchemy, where any read opens a transaction. One that has only read is harmless."""
    from ._drivers.sqlalchemy import engine_of
    from ._drivers.sqlalchemy_global import global_session

    # A connection or a session, as in a fixture that rolls each test back.
    if hasattr(engine_of(database), "in_transaction"):
        raise Error(f"{PROBLEM}: commit the test's rows and pass the engine, {ALTERNATIVE}")

    scoped = global_session(database)
    if scoped is None or (session := scoped.unfenced) is None:
        return

    is_async = hasattr(session, "run_sync")
    if await session.run_sync(_has_written) if is_async else _has_written(session):
        raise Error(f"{PROBLEM}: commit the session first, {ALTERNATIVE}")


def _has_written(session: Any) -> bool:
    if session.new or session.dirty or session.deleted:
        return True
    if not session.in_transaction():
        return False

    connection = session.connection()
    if connection.dialect.name == "sqlite":
        return bool(connection.connection.driver_connection.in_transaction)
    return connection.exec_driver_sql("SELECT txid_current_if_assigned()").scalar() is not None
