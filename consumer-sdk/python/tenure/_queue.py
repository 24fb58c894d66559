"""Writes that handlers queue, and that are sent together."""

import asyncio
import re
import threading
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from functools import lru_cache
from itertools import groupby
from typing import Any, NamedTuple

from ._errors import Reject, describe
from ._native import Error
from ._wires import diagnose, resolve

Parameters = Sequence[Any] | Mapping[str, Any] | None

# The writes after such a statement would commit without the fence.
ENDS_TRANSACTION = re.compile(r"[\s;]*(abort|commit|end|rollback)\b", re.IGNORECASE)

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
        self._writes: list[Write] = []
        self._turn = asyncio.Lock() if is_async else threading.Lock()

    @property
    def needs_flush(self) -> bool:
        """A write is removed only after it has succeeded."""
        return bool(self._writes)

    def add(self, write: Write) -> None:
        self._writes.append(write)

    def close(self) -> None:  # noqa: B027
        """Called when the transaction ends."""

    async def flush(self) -> None:
        if not self._writes or _is_sending.get():
            return

        await resolve(self._turn.acquire())
        token = _is_sending.set(True)
        try:
            while self._writes and not self.failure:
                await self._send_next()
        finally:
            _is_sending.reset(token)
            self._turn.release()

        if self.failure:
            raise self.failure

    @abstractmethod
    async def _send(self, runs: list[Run]) -> None:
        """Executes the writes in order, in as few round trips as the driver allows."""

    async def _send_next(self) -> None:
        writes = next_group(self._writes, self.call_count)
        try:
            await self._send(runs_of(writes))
        except Exception as error:
            self.failure = failure_of(error, writes)
        except BaseException:
            self.failure = Error("a call was cancelled while it sent queued writes")
            raise
        else:
            del self._writes[: len(writes)]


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
    kind = Reject if rejects and (is_of_data or diagnose(error, "postgres")) else Error

    failure = kind(f"a queued write failed: {describe(error, None)}")
    failure.__cause__ = error
    for statement in list(dict.fromkeys(str(write.statement) for write in writes))[:NAMED_MAX]:
        failure.add_note(f"queued: {' '.join(statement.split())[:200]}")
    return failure


def queue(
    tx: object, statement: Any, parameters: Parameters = None, *, reject: bool = False
) -> None:
    """Queues a write, so that the writes of many messages share one round trip.

    `tx` is the psycopg or asyncpg connection of a handler. Async handlers do not await the call.
    Writes run in order, before any later statement. If one fails, its record fails as if the
    handler had raised the error; the handler cannot catch it, even with a savepoint. With
    `reject`, a record whose data the database refuses becomes a dead letter.
    """
    attempt = getattr(tx, "_tenure_attempt", None)
    if attempt is None or attempt.queue is None:
        raise TypeError(
            "queue() takes the psycopg or asyncpg connection of a handler, not "
            f"{type(tx).__name__}: execute the statement instead"
        )
    if isinstance(statement, str) and _ends_transaction(statement):
        raise Error("COMMIT and ROLLBACK cannot be queued: use tx.transaction() to undo writes")

    attempt.check()
    attempt.queue.add(Write(statement, _copy(parameters), reject))


@lru_cache(maxsize=256)
def _ends_transaction(statement: str) -> bool:
    return bool(ENDS_TRANSACTION.match(statement))


def _copy(parameters: Parameters) -> Parameters:
    """The handler may reuse its list or dict."""
    if parameters is None or isinstance(parameters, list | tuple):
        return parameters if parameters is None else tuple(parameters)
    if isinstance(parameters, Mapping):
        return dict(parameters)
    raise TypeError(f"pass the parameters as a list or a dict, not {type(parameters).__name__}")
