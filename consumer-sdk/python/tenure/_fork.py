"""Separates a forked child from the database connections of its parent."""

import os
from collections.abc import Callable
from typing import NoReturn

from ._native import Error

# The functions that run in each child. Every lane with a connection has one.
hooks: set[Callable[[], None]] = set()

_kept: list[object] = []


def keep(*inherited: object) -> None:
    """Keeps objects alive in a child, because their finalizers could close a shared socket."""
    _kept.extend(inherited)


def disconnect(descriptor: int) -> None:
    """Makes a child's I/O on a socket fail, without notifying the server.

    The descriptor stays occupied, or its library could later write to a new connection.
    """
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, descriptor, inheritable=False)
    if null != descriptor:
        os.close(null)


def refuse(*_arguments: object, **_options: object) -> NoReturn:
    raise Error(
        "a forked child cannot use the handler's transaction: open a connection in the child, "
        "or return the child's results to the handler"
    )


def _run_hooks() -> None:
    errors = []
    while hooks:
        keep(hook := hooks.pop())
        try:
            hook()
        except Exception as error:
            errors.append(error)

    # Python prints the exception, and the child continues.
    if errors:
        raise ExceptionGroup("cannot separate a forked child from a connection", errors)


os.register_at_fork(after_in_child=_run_hooks)
