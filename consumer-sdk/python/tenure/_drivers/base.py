"""What a lane needs from a database driver."""

from collections.abc import Callable, Coroutine, Mapping
from typing import Any, NamedTuple, Protocol

from .._errors import Diagnosis
from .._native import Error
from .._queue import Queue
from .._wires import Rows, resolve

Callback = Callable[[], Coroutine[Any, Any, None]]
Work = Coroutine[Any, Any, Any]


class Connection(Protocol):
    """Connects on first use. With a synchronous driver, the coroutines block and never suspend."""

    @property
    def queue(self) -> Queue | None:
        """The queued writes of the open transaction, if the driver supports them."""
        return None

    @property
    def errors(self) -> Mapping[str, Exception]:
        """The first error of each SQLSTATE since `start_call`, even if it was caught."""
        return {}

    @property
    def refusal(self) -> Error | None:
        """A request since `start_call` that was not honoured, even if its error was caught."""
        return None

    @property
    def may_have_committed(self) -> bool:
        """Whether a handler has ended its transaction in a way that can commit rows."""
        return False

    @property
    def is_waiting(self) -> bool:
        """Whether a statement has no response yet. Read from the event loop's thread."""
        return False

    @property
    def can_chain(self) -> bool:
        """Whether a commit, and a return to the pool, would do nothing but send `COMMIT`."""
        return False

    @property
    def process_id(self) -> int:
        """The process ID that the open connection received at its login."""
        return 0

    async def run(self, sql: str) -> Rows:
        """Runs statements and commits."""

    async def begin(self) -> None:
        """Opens a transaction at the isolation level that the user has configured."""

    async def execute(self, sql: str) -> Rows:
        """Runs statements in the open transaction. Only SQLite must return the rows."""

    def start_call(self, is_shared: bool) -> None:
        """Runs before the middleware of each handler call.

        `is_shared` is False if the call is the only one of its transaction.
        """
        return None

    async def before_handler(self) -> object:
        """Returns the handler's second argument, which is unusable after the transaction."""

    async def after_handler(self) -> Callback | None:
        """Sends buffered writes, and fails if the transaction has ended.

        Returns what the user's code wants to run after the commit.
        """

    def end_call(self, callbacks: list[Callback]) -> list[Callback]:
        """Runs after the middleware of a call that succeeded. Returns all its commit callbacks."""
        return callbacks

    async def commit(self, sql: str) -> None:
        """Runs statements in the open transaction and commits."""

    async def commit_and_call_back(self, sql: str, call_back: Callback) -> Exception | None:
        """Commits, and calls `call_back` where the library runs its own commit callbacks.

        Returns the error of one of the library's steps after the commit.
        """
        await self.commit(sql)
        await call_back()
        return None

    async def chain(self, sql: str) -> None:
        """Runs statements that commit and open the next transaction. Requires `can_chain`."""
        raise Error("this driver cannot commit and begin in one call")

    async def roll_back(self, cleanup: str) -> None:
        """Rolls back, and runs `cleanup` on the same connection unless it is empty."""

    async def close(self) -> None: ...

    def interrupt(self) -> None:
        """Makes a running statement fail. Called from the event loop's thread."""

    def after_fork(self) -> None:
        """Runs in a forked child, which must not use or close a connection of its parent."""

    def diagnose(self, error: BaseException) -> Diagnosis:
        """Finds the database error behind an exception."""


async def nothing() -> None:
    pass


async def drain(pool: Any) -> None:
    """Replaces the connections of a pool of psycopg. Versions before 3.3 cannot do that."""
    if hasattr(pool, "drain"):
        await resolve(pool.drain())


def unchanged(call: Work, _connection: Connection | None) -> Work:
    return call


class Driver(NamedTuple):
    store: str
    connect: Callable[[], Connection] | None
    pool_size: int | None = None
    """The limit of the user's pool, if it has one."""
    renew_pool: Callback = nothing
    """Makes the user's pool replace its connections, without disturbing those in use."""
    after_user_code: Callback = nothing
    """Runs on a lane after decoders, a `before` step or commit callbacks."""
    after_handlers: Callback = nothing
    """Runs on a lane after handlers, also if they have failed."""
    after_lane: Callback = nothing
    """Runs on a lane when it ends."""
    close: Callback = nothing
    """Runs after all lanes have ended."""
    around: Callable[[Work, Connection | None], Work] = unchanged
    """Wraps a handler's call with its connection, or a `before` step or a callback with `None`."""
