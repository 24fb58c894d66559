"""The Django application. In `INSTALLED_APPS`, it adds `runtenure` and the outbox."""

from django.db.backends.base.base import BaseDatabaseWrapper as Connection

__all__ = ["Connection"]
