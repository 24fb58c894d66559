"""The Django application. In `INSTALLED_APPS`, it adds `runtenure` and the outbox.

`Connection` is Django's `BaseDatabaseWrapper`, for the annotation of a handler's `tx`.

`manage.py runtenure [SERVICE]` runs the service at that dotted path, by default the setting
`TENURE_SERVICE`.

On PostgreSQL, foreign keys are checked when the handler returns, so middleware can reject the
record on `django.db.IntegrityError`. Connections stay open whatever `CONN_MAX_AGE` is, or return to
Django's pool after each transaction. In a handler, `close_old_connections()` and
`connection.close()` leave the fenced connection open. The query log is cleared for each call. In a
shared transaction, a read of another alias cannot see the rows of earlier messages, and is logged
once with the alias.

The migration of `tenure.django` creates the outbox, and reversing it drops nothing. It does nothing
outside PostgreSQL, or if any schema has an outbox, and only warns if its role may not create one.
If the service has another role than the migration, grant it the privileges for publishing.

With `tenure.django` in `INSTALLED_APPS`, existing Django tests of code that publishes need no
change. Django's `on_commit` callbacks run as in any other test of Django.
"""

from django.db.backends.base.base import BaseDatabaseWrapper as Connection

__all__ = ["Connection"]
