"""Checks and observes the statements of an asyncpg connection."""

from collections.abc import Awaitable, Callable
from typing import Any

import asyncpg

from .._native import check_locks
from . import Wire


def _watched(name: str) -> Callable[..., Awaitable[Any]]:
    async def watched(self: "WatchedProtocol", /, *arguments: Any, **options: Any) -> Any:
        if self.wire.has_handlers:
            _check(self.wire, name, arguments or (options["state"],))

        self.wire.pending_count += 1
        try:
            return await getattr(self.target, name)(*arguments, **options)
        except asyncpg.PostgresError as error:
            self.wire.note_error(error)
            raise
        finally:
            self.wire.pending_count -= 1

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
