"""The Django application. In `INSTALLED_APPS`, it adds the command `runconsumer`."""

from django.db.backends.base.base import BaseDatabaseWrapper as Connection

__all__ = ["Connection"]
