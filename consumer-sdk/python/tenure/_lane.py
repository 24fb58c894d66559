"""A thread or task that runs Rust's commands in order, on one connection."""

import asyncio
import contextvars
import os
import queue
import threading
from collections.abc import Mapping
from contextlib import suppress

from ._drivers.base import Connection, Rows
from ._errors import Diagnosis, Reject, describe, ungroup
from ._log import logger
from ._native import Call, Error
from ._route import Route


class Lane:
    def __init__(
        self, routes: Mapping[str, Route], connection: Connection | None, is_async: bool
    ) -> None:
        self.has_ended = False
        self._routes = routes
        self._connection = connection
        self._handler_arguments: tuple[object, ...] = ()
        self._process = os.getpid()
        self._is_busy = False
        self._is_closing = False

        self._calls: asyncio.Queue[Call | None] | queue.SimpleQueue[Call | None]
        self._calls = asyncio.Queue() if is_async else queue.SimpleQueue()
        self._task = asyncio.create_task(self._serve(), name="tenure-lane") if is_async else None
        if not is_async:
            # A daemon, so that a stalled handler cannot keep the process from exiting.
            run = contextvars.copy_context().run
            threading.Thread(
                target=run, args=[self._serve_blocking], name="tenure-lane", daemon=True
            ).start()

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

    def _serve_blocking(self) -> None:
        # Nothing on a synchronous lane suspends, so one step runs the whole coroutine.
        with suppress(StopIteration):
            self._serve().send(None)

    async def _serve(self) -> None:
        try:
            while (call := await self._next()) and call.kind != "close":
                await self._respond(call)
        finally:
            # Also if the application has cancelled all tasks.
            await self._disconnect()
            self.has_ended = True

            # Rust takes a call that is dropped for an interrupted one.
            while not self._calls.empty():
                self._calls.get_nowait()

        if call:
            call.return_rows([])

    async def _respond(self, call: Call) -> None:
        self._is_busy = True
        try:
            await self._perform(call)
        except BaseException as error:
            self._exit_if_forked(error)
            self._report(call, error)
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
        if call.kind == "before":
            call.return_value(await self._before(call))
        elif call.kind == "handle":
            await self._handle(call)
            call.return_rows([])
        else:
            call.return_rows(await self._run_sql(call))

    async def _run_sql(self, call: Call) -> Rows:
        connection = self._connection
        assert connection, "Rust sends SQL only to a service with a database"
        if call.kind == "run":
            return await connection.run(call.text)
        if call.kind == "roll_back":
            await connection.roll_back()
            return []
        if call.kind == "commit":
            await connection.commit(call.text)
            return []

        if call.kind == "begin":
            self._handler_arguments = (await connection.begin(),)
        return await connection.execute(call.text)

    async def _before(self, call: Call) -> object:
        route = self._routes[call.text]
        assert route.before, "Rust knows which topics have the step"

        result = await route.before(*route.messages(call))
        self._check_open()
        return result

    async def _handle(self, call: Call) -> None:
        route = self._routes[call.text]
        messages = route.messages(call)
        if route.takes_batches:
            return await self._call_handler(route, messages)

        for message in messages:
            try:
                await self._call_handler(route, message)
            except Exception as error:
                error.add_note(f"at {message.topic}/{message.partition}, offset {message.offset}")
                raise

    async def _call_handler(self, route: Route, argument: object) -> None:
        await route.handler(argument, *self._handler_arguments)
        self._check_open()
        if self._connection:
            await self._connection.after_handler()

    def _check_open(self) -> None:
        if os.getpid() != self._process:
            raise Error("a forked child must not return from the handler: end it with os._exit()")
        if self._is_closing:
            raise Error("the call was cancelled")

    def _exit_if_forked(self, error: BaseException) -> None:
        """A child shares the parent's connection, so it must neither continue nor clean up."""
        if os.getpid() == self._process:
            return

        if isinstance(error, SystemExit) and isinstance(error.code, int | None):
            os._exit(error.code or 0)
        logger.error("a forked child failed", exc_info=error)
        os._exit(1)

    def _report(self, call: Call, error: BaseException) -> None:
        diagnosis = self._connection.diagnose(error) if self._connection else Diagnosis()
        cause = ungroup(error)
        message, is_rejection = describe(cause, diagnosis.code), isinstance(cause, Reject)

        if call.kind in ("handle", "before") and not is_rejection and not self._is_closing:
            step = "handler" if call.kind == "handle" else "before step"
            logger.error("the %s of %s failed: %s", step, call.text, message, exc_info=error)
        call.fail(message, is_rejection, *diagnosis)

    async def _disconnect(self) -> None:
        try:
            if self._connection:
                await self._connection.close()
        except Exception:
            logger.debug("cannot close a connection", exc_info=True)
