"""`manage.py runconsumer`, a second name that an application's own command can hide."""

from .runtenure import Command

__all__ = ["Command"]
