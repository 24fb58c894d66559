"""A thread or task that runs Rust's commands in order, on one connection."""

import asyncio
import contextvars
import logging
import os
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Literal, NamedTuple, TypeVar

from . import _effects, _fork
from ._context import run_blocking, run_in
from ._drivers.base import Callback, Connection, Driver
from ._drivers.checkout import is_pool_timeout
from ._errors import HAS_BEGUN, Diagnosis, decision_of, describe, report, ungroup
from ._log import log, log_failed_callback, log_failure, logger
from ._middleware import Invocation, Middleware, around
from ._native import Call, Error, Inbox, Message, is_transient, with_fields
from ._queue import Queue
from ._retained import USED
from ._route import Route
from ._step import Step
from ._wires import Rows, diagnose, resolve

T = TypeVar("T")
Messages = list[Message[Any, Any]]
# The message, the decision about the record, and the fields of a `Diagnosis`.
Described = tuple[str, tuple[str, float] | None, str | None, str | None, str | None]

# The SQLSTATE of a statement that must precede or begin a transaction.
ACTIVE_TRANSACTION = "25001"
SERIALIZATION_FAILURE = "40001"

# Async handlers that never wait let the event loop's other tasks run this often.
YIELD_SECONDS = 0.002

STEP_NAMES = {"handle": "handler", "flush": "handler", "before": "before step", "decode": "decoder"}

# These calls run only Tenure's statements. Any other can fail in the application's code or data.
OWN_CALLS = {"run", "begin", "execute", "roll_back", "process_id", "renew_pool"}


class Program(NamedTuple):
    """What all lanes of a service share."""

    group: str
    routes: Sequence[Route]
    middleware: Callable[[], Sequence[Middleware]]
    driver: Driver


class Lane:
    def __init__(
        self, program: Program, connection: Connection | None, inbox: Inbox | None
    ) -> None:
        """A lane with an inbox is a thread, and any other is a task."""
        self.has_ended = False
        self._program = program
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        # Each call of the user's code runs in a copy.
        self._context = contextvars.copy_context()
        self._after_commit: list[tuple[contextvars.Context, Callback]] = []
        # The log fields of the last handler call, and the callbacks that have yet to end.
        self._handled: dict[str, object] = {}
        self._unfinished_count = 0
        # The log fields of the running call.
        self._topic = ""
        self._step_name = ""
        self._position: dict[str, object] = {}
        self._middleware: Sequence[Middleware] = ()
        self._process = os.getpid()
        self._is_busy = False
        self._is_closing = False

        self._calls: asyncio.Queue[Call | None] | Inbox = inbox or asyncio.Queue()
        self._task = None if inbox else asyncio.create_task(self._serve(), name="tenure-lane")
        if inbox:
            # A daemon, so that a stalled handler cannot keep the process from exiting.
            run = contextvars.copy_context().run
            threading.Thread(
                target=run, args=[self._serve_blocking], name="tenure-lane", daemon=True
            ).start()

    @property
    def is_waiting(self) -> bool:
        """Whether a statement has no response yet."""
        return bool(self._connection and self._connection.is_waiting)

    def submit(self, call: Call | None) -> None:
        if not self.has_ended:
            self._calls.put_nowait(call)

    def close(self, call: Call | None) -> None:
        """Interrupts the lane, which responds to `call` when it has ended."""
        self._is_closing = True
        if self._is_busy and self._connection:
            self._connection.interrupt()
        if self._is_busy and self._task:
            self._task.cancel()

        self.submit(call)

    def log_unfinished_callbacks(self) -> None:
        """The service has ended without waiting for this lane."""
        if count := self._unfinished_count:
            where = " ".join(f"{name}={value}" for name, value in self._handled.items())
            text = f"{count} commit callbacks have not finished, and are lost if the process exits"
            log(logging.ERROR, f"{text} ({where})", {"group": self._program.group, **self._handled})

    def _serve_blocking(self) -> None:
        run_blocking(self._serve())

    async def _serve(self) -> None:
        if self._connection:
            _fork.hooks.add(self._connection.after_fork)

        try:
            call = await self._next()
            while call and call.kind != "close":
                await self._respond(call)
                call = call.take_following() or await self._next()
        finally:
            # Also if the application has cancelled all tasks.
            await self._disconnect()
            if self._connection:
                _fork.hooks.discard(self._connection.after_fork)
            self.has_ended = True
            self._drop_calls()

        if call:
            call.return_rows([])

    def _drop_calls(self) -> None:
        """Rust takes a call that is dropped for an interrupted one."""
        if isinstance(self._calls, Inbox):
            return self._calls.close()

        while not self._calls.empty():
            self._calls.get_nowait()

    async def _respond(self, call: Call) -> None:
        self._is_busy = True
        self._step_name = STEP_NAMES.get(call.kind, "")
        if call.kind != "flush":
            self._topic = call.text
            self._position = {}
        try:
            await self._perform(call)
        except BaseException as error:
            self._exit_if_forked(error)
            call.fail(self._describe(call, error), is_pool_timeout(error))
            if isinstance(error, asyncio.CancelledError) and self._task and self._task.cancelling():
                raise
        finally:
            self._is_busy = False

    async def _next(self) -> Call | None:
        if isinstance(self._calls, asyncio.Queue):
            return await self._calls.get()
        return self._calls.get()

    async def _perform(self, call: Call) -> None:
        self._check_open()
        match call.kind:
            case "decode":
                await self._decode(call)
            case "before":
                call.return_value(await self._before(call))
            case "handle":
                await self._handle_and_respond(call)
            case "flush":
                await self._flush()
                call.return_rows([])
            case "renew_pool":
                await self._program.driver.renew_pool()
                call.return_rows([])
            case _:
                call.return_rows(await self._run_sql(call))

    @property
    def _queue(self) -> Queue | None:
        return self._connection.queue if self._connection else None

    async def _flush(self) -> None:
        assert self._queue, "Rust flushes only after a handler has queued a write"
        if self._queue.call_count > 1:
            # The write that fails may belong to any of the messages.
            self._position = {}
        await self._queue.flush()

    async def _run_sql(self, call: Call) -> Rows:
        connection = self._connection
        assert connection, "Rust sends SQL only to a service with a database"
        if call.kind == "chain":
            await connection.chain(call.text)
            return []
        if call.kind == "run":
            return await connection.run(call.text)
        if call.kind == "process_id":
            return [[str(connection.process_id)]]
        if call.kind == "roll_back":
            self._after_commit.clear()
            await connection.roll_back(call.text)
            return []
        if call.kind == "commit":
            call_back = partial(self._run_commit_callbacks, call)
            if error := await connection.commit_and_call_back(call.text, call_back):
                call.note_failed_callback()
                log_failed_callback(error, {"group": self._program.group})
            return []

        if call.kind == "begin":
            self._after_commit.clear()
            await connection.begin()
        return await connection.execute(call.text)

    async def _run_commit_callbacks(self, call: Call) -> None:
        """Runs before Rust learns of the commit, which keeps a partition's effects in order."""
        callbacks, self._after_commit = self._after_commit, []
        if not callbacks:
            return

        # The records will not be handled again, so closing the lane must not cancel the callbacks.
        self._is_busy = False
        self._unfinished_count = len(callbacks)
        for context, callback in callbacks:
            call.note_callback()
            try:
                await run_in(context, self._program.driver.around(callback(), None))
                self._check_process()
            except Exception as error:
                self._exit_if_forked(error)
                call.note_failed_callback()
                log_failed_callback(error, {"group": self._program.group})
            self._unfinished_count -= 1
        await self._program.driver.after_user_code()

    async def _decode(self, call: Call) -> None:
        """Decodes up to the first error that makes the partition wait."""
        route = self._program.routes[call.route]
        inputs: Sequence[Any] = call.undecoded() if route.decoder else call.payloads()
        values: list[object] = []
        failures: dict[int, Described] = {}

        for index, each in enumerate(inputs):
            try:
                if route.decoder:
                    values.append(await run_in(self._context.copy(), route.decoder(each)))
                else:
                    values.append(self._context.copy().run(route.decode, each))
            except Exception as error:
                self._exit_if_forked(error)
                values.append(None)
                _, decision, *_ = failures[index] = self._describe(call, error)
                if not decision or decision[0] == "pause":
                    break
            if self._is_closing:
                break

        self._check_open()
        await self._program.driver.after_user_code()
        call.return_decoded(values, failures)

    async def _before(self, call: Call) -> object:
        route = self._program.routes[call.route]
        assert route.before, "Rust knows which topics have the step"

        self._middleware = self._program.middleware()
        message = await route.unused(call, route.take_messages(call)[0], self._loop)
        try:
            result = await self._call_step(message, partial(route.before, message), route.before)
        finally:
            self._check_open()
            await self._program.driver.after_user_code()
        return route.retain(result)

    async def _call_step(
        self, message: Message[Any, Any], work: Callable[[], Awaitable[T]], step: Step
    ) -> T:
        self._position = {"partition": message.partition, "offset": message.offset}
        call = self._program.driver.around(self._invoke("before", step, [message], work), None)
        result: T = await run_in(self._context.copy(), call)
        return result

    async def _handle_and_respond(self, call: Call) -> None:
        connection = self._connection
        if writes := self._queue:
            writes.flush_after = call.flush_after
            writes.was_used = False

        try:
            await (self._handle(call, writes) if connection else self._handle_alone(call))
        finally:
            if writes and writes.was_used:
                call.note_queue()
            # A forked child shares the parent's connections.
            if not self._is_closing and os.getpid() == self._process:
                await self._program.driver.after_handlers()

        can_chain = bool(connection and connection.can_chain)
        call.return_handled(bool(writes and writes.needs_flush), can_chain)

    async def _handle_alone(self, call: Call) -> None:
        """Without a database, a handler that returns has committed."""
        self._after_commit.clear()
        await self._handle(call, None)
        await self._run_commit_callbacks(call)

    async def _handle(self, call: Call, writes: Queue | None) -> None:
        route = self._program.routes[call.route]
        self._middleware = self._program.middleware()
        kept = route.take_messages(call)
        if route.takes_batches:
            messages = [await self._unused(call, route, each) for each in kept]
            if len(kept) == 1:
                self._position = {"partition": kept[0].partition, "offset": kept[0].offset}
            return await self._call_and_report(call, route, messages, 0)

        yields_at = time.monotonic() + YIELD_SECONDS
        for index, each in enumerate(kept):
            if not call.start_call():
                break

            self._position = {"partition": each.partition, "offset": each.offset}
            try:
                message = await self._unused(call, route, each)
                await self._call_and_report(call, route, [message], index)
                if writes and writes.is_overdue:
                    await self._flush()
            except Exception as error:
                if self._position:
                    error.add_note(f"at {each.topic}/{each.partition}, offset {each.offset}")
                raise

            if self._task and not self._connection and time.monotonic() >= yields_at:
                await asyncio.sleep(0)
                yields_at = time.monotonic() + YIELD_SECONDS

    async def _unused(self, call: Call, route: Route, kept: Message[Any, Any]) -> Message[Any, Any]:
        """Runs the `before` step again if an earlier attempt has used a result without a copy."""
        self._step_name = "decoder"
        message = await route.unused(call, kept, self._loop)
        self._step_name = "handler"
        if not (step := route.before) or message.before is not USED:
            return message

        fresh = await route.decoded_again(message, self._loop)
        work = partial(step.from_other_lane, fresh, self._loop)
        return with_fields(
            message, message.value, await self._call_step(fresh, work, route.handler)
        )

    async def _call_and_report(
        self, call: Call, route: Route, messages: Messages, first_index: int
    ) -> None:
        """Reports rows that may have committed. A call that ends its transaction always fails."""
        try:
            await self._call_handler(call, route, messages)
        except BaseException:
            if self._connection and self._connection.may_have_committed:
                call.note_escape(first_index, len(messages))
            raise

    async def _call_handler(self, call: Call, route: Route, messages: Messages) -> None:
        connection = self._connection
        context, effects = self._context.copy(), _effects.Effects(route.handler.is_async)
        context.run(_effects.current.set, effects)
        work = partial(self._run_handler, call, route, messages, effects)
        if connection:
            connection.start_call(call.is_shared)

        try:
            invoked = self._invoke("handler", route.handler, messages, work)
            callback = await run_in(context, self._program.driver.around(invoked, connection))
        except Exception as error:
            self._raise_imposed(call, error)
            raise
        finally:
            effects.is_running = False
        self._raise_imposed(call, None)

        callbacks: list[Callback] = [callback] if callback else []
        for each in effects.callbacks:
            callbacks.append(partial(self._call_back, each))
        for callback in connection.end_call(callbacks) if connection else callbacks:
            self._after_commit.append((context, callback))
        if self._after_commit:
            self._handled = {"topic": self._topic, **self._position}
            call.note_pending_callbacks(len(self._after_commit))

    def _raise_imposed(self, call: Call, raised: Exception | None) -> None:
        """Raises an error that the user's code must not swallow, unless `raised` reports it."""
        connection = self._connection
        if connection and (refusal := connection.refusal) and refusal is not raised:
            raise refusal
        if not connection or not connection.errors:
            return

        is_failure = raised is not None and not decision_of(ungroup(raised))
        reported = connection.diagnose(raised).code if raised and is_failure else None
        imposed = [code for code in list(connection.errors) if call.is_imposed(code)]
        if imposed and reported not in imposed:
            raise connection.errors[imposed[0]]

    async def _call_back(self, callback: Callable[[], object]) -> None:
        await (resolve(callback()) if self._task else Step(callback)())

    async def _run_handler(
        self, call: Call, route: Route, messages: Messages, effects: _effects.Effects
    ) -> Callback | None:
        connection = self._connection
        arguments = [await connection.before_handler()] if connection else []

        try:
            await route.handler(messages if route.takes_batches else messages[0], *arguments)
            self._raise_imposed(call, None)
        finally:
            # It takes precedence over whatever the handler has made of it.
            if (writes := self._queue) and writes.failure and not self._is_closing:
                await self._flush()

        self._check_open()
        if effects.publications:
            effects.check_published()
        return await connection.after_handler() if connection else None

    async def _invoke(
        self,
        kind: Literal["handler", "before"],
        step: Step,
        messages: Messages,
        work: Callable[[], Awaitable[T]],
    ) -> T:
        """Runs `work` inside the middleware, on the lane of `step`."""
        if not self._middleware:
            return await work()

        invocation = Invocation(kind, self._program.group, messages[0].topic, tuple(messages))
        return await around(self._middleware, invocation, step.is_async, work)

    def _check_open(self) -> None:
        self._check_process()
        if self._is_closing:
            raise Error("the call was cancelled")

    def _check_process(self) -> None:
        if os.getpid() != self._process:
            raise Error("a forked child must not return from the handler: end it with os._exit()")

    def _exit_if_forked(self, error: BaseException) -> None:
        """A child shares the parent's connection, so it must neither continue nor clean up."""
        if os.getpid() == self._process:
            return

        if isinstance(error, SystemExit) and isinstance(error.code, int | None):
            os._exit(error.code or 0)
        logger.error("a forked child failed", exc_info=error)
        os._exit(1)

    def _describe(self, call: Call, error: BaseException) -> Described:
        """Also logs a failure of the user's code."""
        if self._connection:
            diagnosis = self._connection.diagnose(error)
        else:
            diagnosis = diagnose(error, self._program.driver.store) or Diagnosis()
        cause = ungroup(error)
        decision = decision_of(cause)
        has_begun = call.kind == "handle" and diagnosis.code == ACTIVE_TRANSACTION and not decision
        advice = f"; {HAS_BEGUN}" if has_begun else ""

        message = describe(cause, diagnosis.code) + advice
        reported = message if call.kind in OWN_CALLS else report(cause, diagnosis.code, advice)
        described: Described = (reported, decision, *diagnosis)

        if self._step_name and not decision and not self._is_closing:
            failure = f"the {self._step_name} of {self._topic} failed"
            if call.kind == "flush" and self._position:
                message += " (partition {partition}, offset {offset})".format_map(self._position)
            fields = {"group": self._program.group, "topic": self._topic, **self._position}
            if diagnosis.code == SERIALIZATION_FAILURE and not call.is_shared and self._connection:
                # Under a strict isolation level these are routine, so Rust logs only the first.
                log(logging.DEBUG, f"{failure}: {message}; retrying", fields, error)
            elif is_transient(described):
                details = error if logger.isEnabledFor(logging.DEBUG) else None
                log_failure(logging.WARNING, failure, f"{message}; retrying", fields, details)
            else:
                log_failure(logging.ERROR, failure, message, fields, error)
        return described

    async def _disconnect(self) -> None:
        try:
            if self._connection:
                await self._connection.close()
            await self._program.driver.after_lane()
        except Exception:
            logger.debug("cannot close a connection", exc_info=True)
