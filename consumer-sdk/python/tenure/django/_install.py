"""Creates the outbox in a database of Django's settings."""

from typing import Any

from django.db import DatabaseError, connections, router, transaction

from .. import _outbox
from .._errors import describe
from .._log import logger
from .._wires import diagnose

# No privilege, no schema to create in, and a service that creates the outbox at the same time.
TOLERATED = {"42501", "3F000", "23505", "42P07", "42710", "42723"}


def install_outbox(alias: str) -> None:
    connection = connections[alias]
    if connection.vendor != "postgresql":
        return

    try:
        with transaction.atomic(alias), connection.cursor() as cursor:
            cursor.execute(_outbox.install_sql())
    except DatabaseError as error:
        diagnosis = diagnose(error, "postgres")
        if diagnosis is None or diagnosis.code not in TOLERATED:
            raise
        logger.warning(
            "the migration skips the outbox, which a service that publishes creates or asks for "
            "when it starts: %s",
            describe(error, diagnosis.code),
        )


def install_for_tests(using: str, **_: Any) -> None:
    """Receives `post_migrate`, because a test database may be created without migrations."""
    if _outbox.is_under_test() and router.allow_migrate(using, "tenure"):
        install_outbox(using)
