"""Takes calls from Rust and passes them to lanes."""

import asyncio
import time
from contextlib import suppress
from typing import Any

from ._lane import Lane, Program
from ._native import Call, Host

# A signal that reaches another thread does not wake the event loop. Rust also learns from each poll
# that the interpreter runs.
POLL_SECONDS = 0.2
CLOSE_SECONDS = 1.0


class Dispatcher:
    def __init__(self, host: Host, program: Program) -> None:
        self._host = host
        self._program = program
        self._lanes: dict[int, Lane] = {}
        # Those that Rust no longer waits for, such as one whose callback hangs.
        self._closing: list[Lane] = []
        self._ended = asyncio.Event()

    async def run(self) -> Any:
        """Returns the host's result. Cancelling stops it gracefully; cancelling again, at once."""
        loop = asyncio.get_running_loop()
        loop.add_reader(self._host, self._dispatch)

        try:
            await self._wait()
        except asyncio.CancelledError:
            self._host.stop()
            await self._wait()
            raise
        finally:
            loop.remove_reader(self._host)
            await self._close_lanes()
        return self._host.result()

    async def _wait(self) -> None:
        while not self._ended.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self._ended.wait()
            self._dispatch()

    def _dispatch(self) -> None:
        for call in self._host.take():
            if call.kind == "is_waiting":
                busy = self._lanes.get(call.lane)
                call.return_rows([[]] if busy and busy.is_waiting else [])
                continue

            lane = self._lanes.pop(call.lane, None) or self._new_lane(call)
            if call.kind == "close":
                lane.close(call)
                self._closing.append(lane)
            else:
                lane.submit(call)
                self._lanes[call.lane] = lane

        self._closing = [lane for lane in self._closing if not lane.has_ended]
        if not self._host.is_running():
            self._ended.set()

    def _new_lane(self, call: Call) -> Lane:
        connect, is_async = self._program.driver.connect, self._is_async(call)
        has_connection = call.kind not in ("decode", "before", "handle")
        connection = connect() if connect and has_connection else None
        return Lane(self._program, connection, None if is_async else self._host.inbox(call.lane))

    def _is_async(self, first: Call) -> bool:
        route = self._program.routes[first.route]
        if first.kind == "decode":
            return bool(route.decoder and route.decoder.is_async)

        # Handlers with a database are all of one kind.
        return (route.before if first.kind == "before" and route.before else route.handler).is_async

    async def _close_lanes(self) -> None:
        lanes = self._lanes.values()
        for lane in lanes:
            lane.close(None)

        deadline = time.monotonic() + CLOSE_SECONDS
        while time.monotonic() < deadline and not all(lane.has_ended for lane in lanes):
            await asyncio.sleep(0.005)

        for lane in [*lanes, *self._closing]:
            lane.log_unfinished_callbacks()
