"""Checks and observes the statements of an asyncpg connection."""

from collections.abc import Awaitable, Callable
from time import monotonic
from typing import Any

import asyncpg

from .._native import check_locks
from . import Wire


def _watched(name: str) -> Callable[..., Awaitable[Any]]:
    async def watched(self: "WatchedProtocol", /, *arguments: Any, **options: Any) -> Any:
        if self.wire.has_handlers:
            _check(self.wire, name, arguments or (options["state"],))

        started, self.prepared_at = self.prepared_at or monotonic(), None
        self.wire.pending_count += 1
        try:
            result = await getattr(self.target, name)(*arguments, **options)
        except asyncpg.PostgresError as error:
            self.wire.note_error(error, started)
            raise
        finally:
            self.wire.pending_count -= 1

        # The server's timeout runs from the preparation to the end of the next execution.
        if name == "prepare":
            self.prepared_at = started
        return result

    return watched


def _check(wire: Wire, method: str, arguments: tuple[Any, ...]) -> None:
    if method == "prepare":
        check_locks(arguments[1])
        wire.check_open()
    elif isinstance(statement := arguments[0], str):
        check_locks(statement)
        wire.check_request(statement)
    else:
        wire.check_request(statement.query)


class WatchedProtocol:
    """Stands for the object through which a connection, its statements and its cursors do I/O."""

    def __init__(self, target: Any, wire: Wire) -> None:
        self.target = target
        self.wire = wire
        self.prepared_at: float | None = None
        # Called for each statement, and `__getattr__` is slow.
        self.is_connected = target.is_connected
        self.is_in_transaction = target.is_in_transaction

    def __getattr__(self, name: str) -> Any:
        return getattr(self.target, name)

    query = _watched("query")
    prepare = _watched("prepare")
    bind = _watched("bind")
    execute = _watched("execute")
    bind_execute = _watched("bind_execute")
    bind_execute_many = _watched("bind_execute_many")
    copy_in = _watched("copy_in")
    copy_out = _watched("copy_out")
