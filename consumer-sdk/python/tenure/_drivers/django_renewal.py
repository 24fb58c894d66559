"""Renews the connections that Django keeps for each of Tenure's threads."""

import threading
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from asgiref.sync import sync_to_async
from django.db import connections

from .._step import has_running_loop
from .base import Driver, Work


class _Losses(threading.local):
    # The connections that any thread has found closed. It is set on the class.
    count = 0
    # That count at this thread's last check.
    checked_count = 0


_losses = _Losses()


def release(databases: Iterable[Any]) -> None:
    """Does what the end of a request does, but keeps connections whatever `CONN_MAX_AGE` is."""
    for each in databases:
        each.queries_log.clear()
        if each.connection is None:
            continue

        if getattr(each, "pool", None):
            each.close()
        elif each.errors_occurred and not each.is_usable():
            _Losses.count += 1
            each.close()

        each.errors_occurred = False
        # Without an age limit, close_old_connections() keeps it too.
        each.close_at = None


def release_all() -> None:
    release(_outside_transactions())


async def with_usable_connections(call: Work) -> Any:
    # The database has restarted, and each thread would fail once. Async code has only one.
    if _losses.checked_count != _Losses.count and not has_running_loop():
        _losses.checked_count = _Losses.count
        for each in _outside_transactions():
            if each.connection is not None and not each.is_usable():
                each.close()

    return await call


async def where_the_orm_runs(function: Callable[[], None]) -> None:
    if has_running_loop():
        await sync_to_async(function)()
    else:
        function()


def with_cleanup(other: Driver) -> Driver:
    """Renews Django's connections for handlers that use the ORM without its `tx`."""
    return other._replace(
        after_user_code=partial(where_the_orm_runs, release_all),
        after_handlers=partial(where_the_orm_runs, release_all),
        after_lane=partial(where_the_orm_runs, _close_all),
        around=lambda call, connection: with_usable_connections(other.around(call, connection)),
    )


def _close_all() -> None:
    for each in _outside_transactions():
        each.close()


def _outside_transactions() -> list[Any]:
    """Async code shares one thread with the rest of the application, or with a test."""
    return [each for each in connections.all(initialized_only=True) if not each.in_atomic_block]
