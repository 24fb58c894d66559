"""Writes that handlers queue, and that are sent together."""

import asyncio
import math
import threading
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from itertools import groupby
from time import monotonic
from typing import Any, NamedTuple

from ._context import run_blocking
from ._errors import Reject, report
from ._native import Error, effect_on_transaction
from ._wires import diagnose, resolve

Parameters = Sequence[Any] | Mapping[str, Any] | None

# The number of statements that a traceback lists.
NAMED_MAX = 5

# Set while the current thread or task sends the writes, whose statements must not flush again.
_is_sending = ContextVar("tenure_is_sending", default=False)


class Write(NamedTuple):
    statement: Any
    parameters: Parameters
    rejects: bool


class Run(NamedTuple):
    """Consecutive writes with the same statement."""

    statement: Any
    parameters: list[Parameters]


class Queue(ABC):
    """The queued writes of one transaction. After one has failed, every flush fails."""

    def __init__(self, is_async: bool) -> None:
        self.failure: Exception | None = None
        # The number of handler calls in the transaction so far.
        self.call_count = 0
        # Whether a write has been added since the lane last reset this.
        self.was_used = False
        # The seconds for which writes may leave the connection idle.
        self.flush_after = math.inf

        self._writes: list[Write] = []
        self._turn = asyncio.Lock() if is_async else threading.Lock()
        self._loop = asyncio.get_running_loop() if is_async else None
        self._sent_at = monotonic()
        self._timer: asyncio.TimerHandle | None = None
        self._sender: asyncio.Task[None] | None = None
        self._is_closed = False

    @property
    def needs_flush(self) -> bool:
        """A write is removed only after it has succeeded."""
        return bool(self._writes)

    @property
    def is_overdue(self) -> bool:
        return bool(self._writes) and monotonic() - self._sent_at >= self.flush_after

    @property
    def is_busy(self) -> bool:
        """Whether a task or a thread is using the connection."""
        return self._turn.locked() or self._is_connection_busy

    @property
    @abstractmethod
    def _is_connection_busy(self) -> bool:
        """Whether a statement of the handler is running."""

    def text_of(self, statement: object) -> str:
        """Returns the SQL of a statement, without the identifiers and values that it contains."""
        return statement if isinstance(statement, str) else "?"

    def add(self, write: Write) -> None:
        self.was_used = True
        self._writes.append(write)

        if self._loop is None:
            if self.is_overdue:
                run_blocking(self._keep_alive())
        elif self._timer is None:
            self._set_timer(self._sent_at)

    def close(self) -> None:
        """Called when the transaction ends."""
        self._is_closed = True
        if self._timer:
            self._timer.cancel()

    async def flush(self) -> None:
        if not self._writes or _is_sending.get():
            return

        await resolve(self._turn.acquire())
        try:
            while self._writes and not self.failure and not self._is_closed:
                await self._send_first(next_group(self._writes, self.call_count))
        finally:
            self._turn.release()

        if self.failure:
            raise self.failure

    @abstractmethod
    async def _send(self, runs: list[Run]) -> None:
        """Executes the writes in order, in as few round trips as the driver allows."""

    def _set_timer(self, since: float) -> None:
        assert self._loop, "only an async connection has a timer"
        # An async handler may call `queue` from a thread, which must not use the loop.
        if asyncio._get_running_loop() is self._loop:
            self._timer = self._loop.call_later(since + self.flush_after - monotonic(), self._wake)

    def _wake(self) -> None:
        self._timer = None
        if self._writes and not self.failure:
            self._set_timer(monotonic())
            if not self.is_busy:
                self._sender = asyncio.create_task(self._keep_alive(), name="tenure-queue")

    async def _keep_alive(self) -> None:
        """Sends the oldest write, so that the server does not end the transaction as idle.

        More would need a pipeline, which a savepoint that the handler starts meanwhile would join.
        """
        if self.is_busy:
            return

        await resolve(self._turn.acquire())
        try:
            if self._writes and not self.failure and not self._is_closed:
                await self._send_first(self._writes[:1])
        finally:
            self._turn.release()

    async def _send_first(self, writes: list[Write]) -> None:
        token = _is_sending.set(True)
        try:
            await self._send(runs_of(writes))
        except Exception as error:
            self.failure = failure_of(error, writes)
        except BaseException:
            self.failure = Error("a call was cancelled while it sent queued writes")
            raise
        else:
            del self._writes[: len(writes)]
            self._sent_at = monotonic()
        finally:
            _is_sending.reset(token)


def next_group(writes: list[Write], call_count: int) -> list[Write]:
    """Returns the leading writes that are sent together.

    A driver does not tell which write of a group has failed. With several calls that does not
    matter, because a rejection only makes the service repeat them in smaller transactions.
    """
    if call_count > 1:
        return writes[:]
    return list(next(groupby(writes, lambda write: write.rejects))[1])


def runs_of(writes: list[Write]) -> list[Run]:
    runs = groupby(writes, lambda write: (write.statement, write.parameters is None))
    return [Run(key[0], [write.parameters for write in run]) for key, run in runs]


def failure_of(error: Exception, writes: list[Write]) -> Exception:
    """An error of the program, such as a missing parameter, is never a rejection."""
    rejects = any(write.rejects for write in writes)
    is_of_data = isinstance(error, UnicodeError) or type(error).__name__ == "DataError"
    diagnosis = diagnose(error, "postgres")
    kind = Reject if rejects and (is_of_data or diagnosis) else Error

    failure = kind(f"a queued write failed: {report(error, diagnosis.code if diagnosis else None)}")
    failure.__cause__ = error
    for statement in list(dict.fromkeys(str(write.statement) for write in writes))[:NAMED_MAX]:
        failure.add_note(f"queued: {' '.join(statement.split())[:200]}")
    return failure


def queue(
    tx: object, statement: Any, parameters: Parameters = None, *, reject: bool = False
) -> None:
    """Queues a write, so that the writes of many messages share one round trip.

    The first call makes the handler's messages share transactions, unless its
    `share_transactions` is False.

    `tx` is the psycopg or asyncpg connection of a handler. Async handlers do not await the call.
    Writes run in order, before any later statement. If one fails, its record fails as if the
    handler had raised the error; the handler cannot catch it, even with a savepoint. With
    `reject`, a record whose data the database refuses becomes a dead letter.

    - The list or dict of parameters is copied, but the values in it are not, so do not change them
      afterwards.
    - On psycopg, a value of the wrong Python type counts as an error of the program. Declare the
      types in `Message[T]`, where a mismatch makes a dead letter.
    - asyncpg pipelines only consecutive writes with the same SQL. Combine a handler's writes into
      one statement with `WITH`, or use psycopg.
    """
    attempt = getattr(tx, "_tenure_attempt", None)
    if attempt is None or attempt.queue is None:
        raise TypeError(
            "queue() takes the psycopg or asyncpg connection of a handler, not "
            f"{type(tx).__name__}: execute the statement instead"
        )
    if effect_on_transaction(attempt.queue.text_of(statement)) != "keeps":
        raise Error("COMMIT and ROLLBACK cannot be queued: use tx.transaction() to undo writes")

    attempt.check()
    attempt.queue.add(Write(statement, _copy(parameters), reject))


def _copy(parameters: Parameters) -> Parameters:
    """The handler may reuse its list or dict."""
    if parameters is None or isinstance(parameters, list | tuple):
        return parameters if parameters is None else tuple(parameters)
    if isinstance(parameters, Mapping):
        return dict(parameters)
    raise TypeError(f"pass the parameters as a list or a dict, not {type(parameters).__name__}")
