"""Tests a service's handlers on a database, without Kafka or a coordinator."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from pydantic import TypeAdapter

from ._letters import DeadLetter
from ._native import Host, Plan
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

    `database` is a URL, pool or engine that replaces the service's own. The rows remain in it.
    """

    def __init__(self, database: object = "sqlite::memory:") -> None:
        if database is None:
            raise TypeError("a drill needs a test database: pass its URL, pool or engine")

        self._database = database
        self._inputs: list[tuple[str, bytes | None, bytes | None, list[tuple[str, bytes]]]] = []
        self._expectations: list[tuple[str, str]] = []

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

    def expect(self, query: str, rows: str) -> Self:
        """Requires that `query` returns `rows` in the end: a line per row, `|` between columns."""
        self._expectations.append((query, rows))
        return self

    def run(self, service: Service) -> Report:
        """Raises AssertionError if a handler fails or an expectation is not met."""
        return block_on(self.run_async(service))

    async def run_async(self, service: Service) -> Report:
        """Like `run`, in the current event loop."""
        passed, summary, committed, letters = await service._perform(self._start, self._database)
        if not passed:
            raise AssertionError(summary)
        return Report(summary, committed, [DeadLetter(*fields) for fields in letters])

    def _start(self, plan: Plan) -> Host:
        return plan.drill(self._inputs, self._expectations)
