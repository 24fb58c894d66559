"""Tests a service's handlers on a database, without Kafka or a coordinator."""

import copy
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Self

from pydantic import TypeAdapter

from ._letters import DeadLetter
from ._native import Host, Message, Plan
from ._route import Route, Step
from ._service import Service, block_on

__all__ = ["Drill", "Report"]


@dataclass(frozen=True)
class Report:
    """The result of a drill that passed. `committed` includes the dead letters."""

    summary: str
    committed: int
    dead_letters: list[DeadLetter]


class Drill:
    """Passes each record through a killed, a stale and a revoked owner, and checks the database.

    `database` is a URL, pool, engine or Django alias that replaces the service's own. The rows
    remain in it.
    """

    def __init__(self, database: object = "sqlite::memory:") -> None:
        if database is None:
            raise TypeError("a drill needs a test database: pass its URL, pool or engine")

        self._database = database
        self._inputs: list[tuple[str, bytes | None, bytes | None, list[tuple[str, bytes]]]] = []
        self._expectations: list[tuple[str, str]] = []
        self._steps: dict[str, Step] = {}

    def send(
        self,
        topic: str,
        value: object,
        *,
        key: str | bytes | None = None,
        headers: Mapping[str, bytes] | None = None,
    ) -> Self:
        """Adds a record. Bytes are sent unchanged, `None` as a tombstone, and the rest as JSON."""
        if not isinstance(value, bytes | None):
            value = TypeAdapter[Any](Any).dump_json(value, by_alias=True)
        if isinstance(key, str):
            key = key.encode()

        self._inputs.append((topic, key, value, list((headers or {}).items())))
        return self

    def replace_before(self, topic: str, step: Callable[[Message[Any]], object]) -> Self:
        """Runs `step` instead of the topic's `before` step, in this drill only."""
        self._steps[topic] = Step(step)
        return self

    def expect(self, query: str, rows: str) -> Self:
        """Requires that `query` returns `rows` in the end: a line per row, `|` between columns."""
        self._expectations.append((query, rows))
        return self

    def run(self, service: Service) -> Report:
        """Raises AssertionError if a handler fails or an expectation is not met."""
        return block_on(self.run_async(service))

    async def run_async(self, service: Service) -> Report:
        """Like `run`, in the current event loop."""
        result = await service._perform(self._start, self._database, self._routes(service))
        passed, summary, committed, letters = result
        if not passed:
            raise AssertionError(summary)
        return Report(summary, committed, [DeadLetter(*fields) for fields in letters])

    def _routes(self, service: Service) -> dict[str, Route]:
        routes = {topic: copy.copy(route) for topic, route in service._routes.items()}
        for route in routes.values():
            route.is_drilled = True

        for topic, step in self._steps.items():
            if topic not in routes or routes[topic].before is None:
                raise ValueError(f"the service has no `before` step for topic {topic}")
            routes[topic].before = step
        return routes

    def _start(self, plan: Plan) -> Host:
        return plan.drill(self._inputs, self._expectations)
