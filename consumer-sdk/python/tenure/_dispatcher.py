"""Takes calls from Rust and passes them to lanes."""

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ._drivers.base import Driver
from ._lane import Lane
from ._native import Call, Host
from ._route import Route

# A signal that reaches another thread does not wake the event loop.
SIGNAL_POLL_SECONDS = 0.2
CLOSE_SECONDS = 1.0


class Dispatcher:
    def __init__(self, host: Host, routes: Mapping[str, Route], driver: Driver) -> None:
        self._host = host
        self._routes = routes
        self._driver = driver
        self._lanes: dict[int, Lane] = {}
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
                async with asyncio.timeout(SIGNAL_POLL_SECONDS):
                    await self._ended.wait()

    def _dispatch(self) -> None:
        for call in self._host.take():
            lane = self._lanes.pop(call.lane, None) or self._new_lane(call)
            if call.kind == "close":
                lane.close(call)
            else:
                lane.submit(call)
                self._lanes[call.lane] = lane

        if not self._host.is_running():
            self._ended.set()

    def _new_lane(self, call: Call) -> Lane:
        if call.kind == "before" and (step := self._routes[call.text].before):
            return Lane(self._routes, None, step.is_async)
        if call.kind == "handle":
            return Lane(self._routes, None, self._routes[call.text].handler.is_async)

        # Handlers with a database are all of one kind.
        connect, handler = self._driver.connect, next(iter(self._routes.values())).handler
        return Lane(self._routes, connect() if connect else None, handler.is_async)

    async def _close_lanes(self) -> None:
        lanes = self._lanes.values()
        for lane in lanes:
            lane.close(None)

        deadline = time.monotonic() + CLOSE_SECONDS
        while time.monotonic() < deadline and not all(lane.has_ended for lane in lanes):
            await asyncio.sleep(0.005)
