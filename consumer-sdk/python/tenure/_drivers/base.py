"""What a lane needs from a database driver."""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from .._errors import Diagnosis

Rows = list[list[str | None]]


class Connection(Protocol):
    """Connects on first use. With a synchronous driver, the coroutines block and never suspend."""

    async def run(self, sql: str) -> Rows:
        """Runs statements and commits."""

    async def begin(self) -> object:
        """Opens a transaction and returns the handler's second argument."""

    async def execute(self, sql: str) -> Rows:
        """Runs statements in the open transaction. Only SQLite must return the rows."""

    async def after_handler(self) -> None:
        """Sends the writes that the driver has buffered, and fails if the transaction ended."""

    async def commit(self, sql: str) -> None:
        """Runs statements in the open transaction and commits."""

    async def roll_back(self) -> None: ...

    async def close(self) -> None: ...

    def interrupt(self) -> None:
        """Makes a running statement fail. Called from another thread."""

    def diagnose(self, error: BaseException) -> Diagnosis:
        """Finds the database error behind an exception."""


class Driver(NamedTuple):
    store: str
    connect: Callable[[], Connection] | None
    pool_size: int | None = None
    """The limit of the user's pool, if it has one."""
