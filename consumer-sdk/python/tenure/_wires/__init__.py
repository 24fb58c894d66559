"""The connection of each database library, below any ORM.

A wire runs Tenure's own SQL, and checks that of handlers. The database refuses a handler's `COMMIT`
only in the fenced transaction, so once that has ended, the wire refuses every statement.
"""

import inspect
import sys
from abc import ABC, abstractmethod
from importlib import import_module
from typing import Any, ClassVar, Literal

from .._errors import Diagnosis, causes
from .._native import Error, decisive, effect_on_transaction

Library = Literal["asyncpg", "psycopg", "psycopg2", "sqlite"]
Rows = list[list[str | None]]

CONNECTION_FAILURE = "08006"

ENDED_BY_HANDLER = (
    "a handler must not end its transaction: remove its COMMIT, ROLLBACK or close(), "
    "and use a savepoint to undo writes"
)

POSTGRES_LIBRARIES: list[Library] = ["asyncpg", "psycopg", "psycopg2"]

# Whether the process ID that a connection received at its login is a pooler's invention.
_IS_POOLED: dict[int, bool] = {}
_IS_POOLED_MAX = 10_000


class Wire(ABC):
    """With a synchronous library, the coroutines block and never suspend."""

    store: ClassVar[Literal["postgres", "sqlite"]] = "postgres"
    # Whether the library notices a `COMMIT` at the end of a script.
    commits_in_script: ClassVar[bool] = False

    def __init__(self, raw: Any) -> None:
        self.raw = raw
        self.is_interrupted = False
        # True between `admit_handlers` and `dismiss_handlers`.
        self.has_handlers = False
        # Whether a handler has requested the end of its transaction. The connection's status
        # shows that too late in a pipeline, or after a cancelled call.
        self.is_ending = False
        # Whether a handler has returned the connection to its pool, which has closed it.
        self.is_returned = False
        # Whether a refusal may have left the library in the middle of an operation.
        self.has_refused = False
        # `is_bypassed` at a refusal, because the cleanup that follows can hide it.
        self.was_bypassed = False
        # Set in a forked child.
        self.is_inherited = False
        # For each SQLSTATE, the first error.
        self.errors: dict[str, Exception] = {}
        # The requests that have no response yet.
        self.pending_count = 0

    @property
    def is_waiting(self) -> bool:
        return self.pending_count > 0

    @property
    def is_bypassed(self) -> bool:
        """Whether SQL that the wire has not checked has ended the handlers' transaction."""
        return self.has_handlers and not (self.is_ending or self.is_closed or self.in_transaction)

    @property
    def process_id(self) -> int:
        """The process ID that the connection received at its login."""
        return 0

    @property
    @abstractmethod
    def in_transaction(self) -> bool: ...

    @property
    @abstractmethod
    def is_closed(self) -> bool: ...

    @abstractmethod
    async def query(self, sql: str) -> Rows:
        """Runs statements, and returns the rows of all of them in the database's text format."""

    async def execute(self, sql: str) -> Rows:
        """Runs statements. Only SQLite must return the rows."""
        return await self.query(sql)

    async def execute_alone(self, sql: str) -> None:
        """Runs statements that write nothing, and leaves no transaction open."""
        await self.execute(sql)
        if self.in_transaction:
            await resolve(self.raw.rollback())

    def watch(self) -> None:  # noqa: B027
        """Checks and counts each statement, and notes its error, until `detach`."""

    def admit_handlers(self) -> None:
        """Starts the checks, before a transaction's first handler call."""
        self.has_handlers = True

    def dismiss_handlers(self) -> None:
        """Stops the checks, so that Tenure can end the transaction."""
        self.has_handlers = False
        self.is_ending = False

    def check_open(self) -> None:
        """Fails if a handler has ended its transaction."""
        if self.has_handlers and (self.is_ending or self.is_returned or not self.in_transaction):
            self.has_refused = True
            self.was_bypassed |= self.is_bypassed
            raise Error(ENDED_BY_HANDLER)

    def check_request(self, sql: str) -> None:
        """Precedes each request of a handler to PostgreSQL."""
        self.check_open()

        effect = effect_on_transaction(sql)
        if effect != "keeps":
            self.is_ending = True

        # No check could run within `ROLLBACK; INSERT ...`. The server would accept a `COMMIT`
        # after `CLOSE ALL`, which removes its guard.
        if effect == "escapes":
            raise Error(
                "a handler must not send COMMIT, or continue after ROLLBACK: "
                "use a savepoint to undo writes"
            )

    def note_error(self, error: Exception) -> None:
        if (diagnosis := self.diagnosis(error)) and diagnosis.code:
            self.errors.setdefault(diagnosis.code, error)

    async def adapt_to_pooler(self) -> None:  # noqa: B027
        """Stops the reuse of prepared statements behind a pooler, or refuses the connection.

        In a session that clients share, a statement's name may refer to another client's statement.
        """

    async def refuse_counted_names(self) -> None:  # noqa: B027
        """Raises behind a pooler if the driver numbers the statements that get no name."""

    async def _is_pooled(self) -> bool:
        process_id = self.process_id
        if (is_pooled := _IS_POOLED.get(process_id)) is None:
            is_pooled = await self._backend_id() != process_id
            if len(_IS_POOLED) >= _IS_POOLED_MAX:
                _IS_POOLED.clear()
            _IS_POOLED[process_id] = is_pooled
        return is_pooled

    async def _backend_id(self) -> int:
        [[text]] = await self.query("SELECT pg_backend_pid()")
        return int(text or 0)

    async def protect(self) -> None:  # noqa: B027
        """Opens the transaction unless the first statement does, and makes `COMMIT` fail."""

    async def unprotect(self) -> None:  # noqa: B027
        """Allows `COMMIT` again."""

    @abstractmethod
    def interrupt(self) -> None:
        """Makes a running statement fail. Called from the event loop's thread."""

    @abstractmethod
    async def discard(self) -> None:
        """Ends the transaction, even while another task or thread uses the connection."""

    def detach(self) -> None:  # noqa: B027
        """Frees what the wire holds, and undoes its changes to the connection."""

    def after_fork(self) -> None:
        """Runs in a forked child, whose statements and `close()` must not reach the server."""
        self.is_inherited = True

    @staticmethod
    @abstractmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        """Returns the fields of an error of this library."""


def wire_of(library: Library) -> type[Wire]:
    """Imports only that library."""
    wire: type[Wire] = getattr(import_module(f".{library}", __name__), f"{library.title()}Wire")
    return wire


def diagnose(error: BaseException, store: str) -> Diagnosis | None:
    """Finds the error of `store` behind an exception, whichever library has raised it."""
    libraries = [name for name in POSTGRES_LIBRARIES if sys.modules.get(name)]
    wires = [wire_of("sqlite")] if store == "sqlite" else map(wire_of, libraries)

    found = [each for wire in wires for each in map(wire.diagnosis, causes(error)) if each]
    return found[decisive([*found])] if found else None


async def resolve(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result
