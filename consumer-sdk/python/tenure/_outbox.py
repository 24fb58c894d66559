"""Prepares the outbox of a database on which no service has started, such as that of a test."""

import sys

from ._native import OUTBOX_SQL

# What a service assumes of a topic whose limits it cannot read.
BYTES_MAX = 1_000_000

# Any schema counts, because the service's role may have another search path.
EXISTS = (
    "SELECT FROM pg_catalog.pg_class WHERE relname IN ('tenure_outbox', 'tenure_outbox_topic') "
    "UNION ALL SELECT FROM pg_catalog.pg_proc WHERE proname = 'tenure_publish'"
)

# The open blocks of `tenure.testing.Capture`, in any thread.
captures: set[object] = set()


def install_sql() -> str:
    """Returns one statement that creates the outbox, unless the database has any part of one."""
    script = _text(OUTBOX_SQL)
    return f"DO $$ BEGIN IF NOT EXISTS ({EXISTS}) THEN EXECUTE {script}; END IF; END $$"


def is_under_test() -> bool:
    """Whether a capture is open, or Django's test runner or pytest-django is at work."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return bool(captures) or hasattr(state, "saved_data")


def declaring(group: str, topic: str, select: str) -> str:
    """Makes `SELECT tenure_publish(...)` declare its topic first, as a service does at startup."""
    names = f"{_text(group)}, {_text(topic)}"
    declare = (
        f"INSERT INTO tenure_outbox_topic SELECT {names}, {BYTES_MAX} WHERE NOT EXISTS "
        f"(SELECT FROM tenure_outbox_topic WHERE (group_name, topic) = ({names})) "
        "ON CONFLICT DO NOTHING RETURNING 1"
    )
    # The aggregate finishes the insert before the function runs.
    return f"WITH declared AS ({declare}) {select} FROM (SELECT count(*) FROM declared) AS done"


def _text(value: str) -> str:
    """Contains nothing that a driver takes for a parameter."""
    return f"convert_from(decode('{value.encode().hex()}', 'hex'), 'UTF8')"
