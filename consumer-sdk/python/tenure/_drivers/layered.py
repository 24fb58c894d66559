"""The life cycle of a connection that a library, a pool or an ORM manages."""

from abc import abstractmethod
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Any

from .. import _fork
from .._errors import Diagnosis
from .._log import logger
from .._native import Error
from .._queue import Queue
from .._wires import CONNECTION_FAILURE, Rows, Wire, diagnose
from .base import Callback, Connection
from .checkout import Checkout


class Attempt:
    """A transaction, as the objects that its handlers receive see it."""

    def __init__(self, wire: Wire, queue: Queue | None) -> None:
        self.has_ended = False
        self.queue = queue
        self.wire = wire

    def check_running(self) -> None:
        if self.wire.is_inherited:
            _fork.refuse()
        if self.has_ended:
            raise Error(
                "the handler's transaction has ended: wait for every task and thread that uses it, "
                "and do not keep it"
            )

    def check(self) -> None:
        self.check_running()
        self.wire.check_open()


class Guarded:
    """Stands for a connection during one attempt."""

    def __init__(self, target: object, attempt: Attempt) -> None:
        vars(self).update(_target=target, _tenure_attempt=attempt)

    # For isinstance().
    @property  # type: ignore[misc]
    def __class__(self) -> type:
        target: object = self._target
        return target.__class__

    def __getattr__(self, name: str) -> Any:
        self._tenure_attempt.check()
        return getattr(self._target, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._target, name, value)


class Layered(Connection):
    """Handlers use the library, and Tenure's statements use the wire below it."""

    # Set where a task that a handler has left behind could get a statement past the rollback.
    _discards_on_rollback = False
    # Set where the library runs none of the user's code before its commit, which may then be early.
    _commits_in_script = False

    def __init__(self, wire_type: type[Wire], is_borrowed: bool) -> None:
        self._wire_type = wire_type
        # Whether the connection is released after each transaction of handlers.
        self._is_borrowed = is_borrowed
        self._connected: Wire | None = None
        self._attempt: Attempt | None = None
        self._requests = Checkout(wire_type)
        self._checkout = AsyncExitStack()
        self._transaction = AsyncExitStack()

    @abstractmethod
    async def _connect(self) -> Any:
        """Returns the wire's connection, and adds its release to `_checkout`."""

    @abstractmethod
    async def _begin(self) -> None:
        """Opens a transaction, and adds its end to `_transaction`."""

    @abstractmethod
    async def _argument(self, attempt: Attempt) -> object:
        """Returns the second argument of the next handler call."""

    def _new_queue(self) -> Queue | None:
        return None

    async def _configure(self) -> None:
        """Prepares the wire for its first transaction."""

    async def _invalidate(self) -> None:
        """Notifies the library that the wire has been discarded."""

    @property
    def queue(self) -> Queue | None:
        return self._attempt.queue if self._attempt else None

    @property
    def errors(self) -> Mapping[str, Exception]:
        return self._connected.errors if self._connected else {}

    @property
    def may_have_committed(self) -> bool:
        wire = self._connected
        return bool(wire and (wire.was_bypassed or wire.is_bypassed))

    @property
    def is_waiting(self) -> bool:
        wire = self._connected
        return bool(wire and wire.is_waiting)

    @property
    def process_id(self) -> int:
        return self._wire.process_id

    @property
    def _wire(self) -> Wire:
        assert self._connected, "Rust opens a transaction first"
        return self._connected

    async def run(self, sql: str) -> Rows:
        # The connection is kept, so that epochs are registered even if stalled handlers hold the
        # rest of the pool.
        await self._open()
        if self._wire.store == "sqlite":
            # These scripts open their own transactions.
            rows = await self._wire.query(sql)
            await self._wire.query("COMMIT" if self._wire.in_transaction else "")
            return rows

        await self._begin()
        rows = await self._wire.query(sql)
        await self._transaction.aclose()
        return rows

    async def begin(self) -> None:
        await self._open()
        self._attempt = Attempt(self._wire, self._new_queue())
        await self._begin()
        await self._wire.protect()

    async def execute(self, sql: str) -> Rows:
        wire = self._wire
        wire.check_open()

        wire.pending_count += 1
        try:
            return await wire.execute(sql)
        finally:
            wire.pending_count -= 1

    def start_call(self, is_shared: bool) -> None:
        self._wire.errors.clear()
        self._wire.admit_handlers()

    async def before_handler(self) -> object:
        assert self._attempt, "Rust opens a transaction first"
        if queue := self._attempt.queue:
            queue.call_count += 1
        return await self._argument(self._attempt)

    async def after_handler(self) -> Callback | None:
        self._wire.check_open()
        return None

    def end_call(self, callbacks: list[Callback]) -> list[Callback]:
        self._wire.check_open()
        return callbacks

    async def commit(self, sql: str) -> None:
        self._wire.check_open()
        self._end_attempt()
        is_in_script = self._commits_in_script and self._wire.commits_in_script
        await self.execute(f"{sql}; COMMIT" if is_in_script else sql)
        await self._wire.unprotect()
        await self._transaction.aclose()

        self._attempt = None
        if self._is_borrowed:
            await self._release_after_commit()

    async def chain(self, sql: str) -> None:
        self._wire.check_open()
        self._end_attempt()
        await self.execute(sql)
        self._attempt = Attempt(self._wire, self._new_queue())

    async def roll_back(self, cleanup: str) -> None:
        if self._connected is None:
            return await self._release()
        if self._wire.has_refused or self._wire.is_returned:
            return await self.close()
        if self._wire.is_closed:
            raise Error("the connection is closed")

        had_handlers = self._end_attempt()
        if self._wire.store == "sqlite" and not had_handlers:
            return await self._wire.discard()
        if had_handlers and (self._discards_on_rollback or (self.queue and self.queue.is_busy)):
            return await self.close()

        await self._wire.unprotect()
        await self._unwind()
        # After a refused commit(), SQLAlchemy sends no ROLLBACK.
        if self._wire.in_transaction and not self._wire.is_closed:
            return await self.close()

        if cleanup and not self._wire.is_closed:
            await self._wire.execute_alone(cleanup)
        if had_handlers and self._is_borrowed:
            await self._release()

    async def close(self) -> None:
        self._end_attempt()
        try:
            if self._connected:
                await self._discard()
            await self._unwind()
        finally:
            await self._release()

    def interrupt(self) -> None:
        self._requests.interrupt()
        if wire := self._connected:
            wire.interrupt()

    def after_fork(self) -> None:
        if wire := self._connected:
            wire.after_fork()

    def diagnose(self, error: BaseException) -> Diagnosis:
        if diagnosis := diagnose(error, self._wire_type.store):
            return diagnosis

        wire = self._connected
        is_lost = wire and wire.is_closed and not wire.is_returned
        return Diagnosis(CONNECTION_FAILURE if is_lost else None)

    async def _open(self) -> None:
        if self._connected:
            return

        self._connected = self._wire_type(await self._requests.run(self._connect()))
        try:
            # The lane was closed while it waited for the pool. If this connection were silent,
            # nothing would interrupt its first statement.
            if self._requests.is_interrupted:
                raise Error("the call was interrupted")

            await self._wire.adapt_to_pooler()
            await self._configure()
            if not self._wire.is_closed:
                self._wire.watch()
        except BaseException:
            # It may still be in autocommit mode.
            await self.close()
            raise

    def _end_attempt(self) -> bool:
        """Returns whether the transaction is one of handlers."""
        if self._attempt:
            self._attempt.has_ended = True
            self._attempt.wire.dismiss_handlers()
        if queue := self.queue:
            queue.close()
        return self._attempt is not None

    async def _unwind(self) -> None:
        self._attempt = None
        await self._transaction.__aexit__(Error, Error("rollback"), None)

    async def _discard(self) -> None:
        await self._wire.discard()
        if self._wire.store != "sqlite":
            await self._invalidate()

    async def _release(self) -> None:
        try:
            if wire := self._connected:
                wire.detach()
                if wire.is_interrupted:
                    await self._discard()
        finally:
            self._connected = None
            await self._checkout.aclose()

    async def _release_after_commit(self) -> None:
        """An error would suggest that the commit failed."""
        try:
            await self._release()
        except Exception:
            logger.warning("cannot return a connection to its pool", exc_info=True)


async def enter(stack: AsyncExitStack, context: Any) -> Any:
    if hasattr(context, "__aenter__"):
        return await stack.enter_async_context(context)
    return stack.enter_context(context)
