"""Tests a service's handlers on a database, without Kafka or a coordinator."""

import copy
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from . import _unfenced
from ._caller import refuse_atomic, refuse_atomic_async, refuse_uncommitted
from ._capture import Capture, Published
from ._drivers import package_of
from ._letters import DeadLetter
from ._native import Error, Host, Message, Plan
from ._publish import encode
from ._route import Route
from ._service import Service, block_on
from ._step import Step

__all__ = ["Capture", "Deferred", "Drill", "Published", "Report"]


@dataclass(frozen=True)
class Deferred:
    """A record that waits for a retry. `message.attempt` is the attempt that deferred it."""

    reason: str
    """Why the record was deferred."""
    message: Message[None]
    """The record, with its value in `payload`."""


@dataclass(frozen=True)
class Report:
    """The result of a drill that passed."""

    summary: str
    """The counts of faults and calls, as text."""
    committed: int
    """The number of records, including rejected, deferred and skipped ones."""
    dead_letters: list[DeadLetter]
    """The records that were rejected."""
    deferred: list[Deferred] = field(default_factory=list)
    """The records that wait for a retry."""
    published: list[Published] = field(default_factory=list)
    """The records that were published, in order."""
    unfenced_writes: list[str] = field(default_factory=list)
    """The SQLAlchemy writes of handlers on other connections, each with its place in the code."""


class Drill:
    """Passes each record through a killed, a stale and a revoked owner, and checks the database.

    `database` is a URL, or anything that `database=` takes, and replaces the service's own. The
    rows remain in it.

    The service's sessionmaker and global session are kept. A drill's handlers get the copies of
    values and `before` results that a repeated attempt would get. A handler with `parallel_keys`
    gets the records of different keys concurrently.
    """

    def __init__(self, database: object = "sqlite::memory:") -> None:
        if database is None:
            raise TypeError("a drill needs a test database: pass its URL, pool or engine")

        self._database = database
        self._inputs: list[tuple[str, bytes | None, bytes | None, list[tuple[str, bytes]]]] = []
        self._expectations: list[tuple[str, str]] = []
        self._steps: dict[str, Step] = {}
        self._published: list[tuple[str, str]] = []
        self._deferred_count: int | None = None
        self._retries_deferred = False

    def send(
        self,
        topic: str,
        value: object,
        *,
        key: str | bytes | None = None,
        headers: Mapping[str, bytes] | None = None,
    ) -> Self:
        """Adds a record. Bytes are sent unchanged, `None` as a tombstone, and the rest as JSON."""
        if isinstance(key, str):
            key = key.encode()

        self._inputs.append((topic, key, encode(value), list((headers or {}).items())))
        return self

    def replace_before(self, topic: str, step: Callable[[Message[Any]], object]) -> Self:
        """Runs `step` instead of the topic's `before` step, in this drill only.

        For the handler of a pattern, `topic` is that pattern.
        """
        self._steps[topic] = Step(step)
        return self

    def expect(self, query: str, rows: str) -> Self:
        """Requires that `query` returns `rows` in the end: a line per row, `|` between columns."""
        self._expectations.append((query, rows))
        return self

    def expect_published(self, topic: str, records: str) -> Self:
        """Requires that exactly these records are published to `topic`: lines of `key|value`."""
        self._published.append((topic, records))
        return self

    def expect_deferred(self, count: int) -> Self:
        """Requires that `count` records are deferred in the end."""
        self._deferred_count = count
        return self

    def retry_deferred(self) -> Self:
        """Retries each deferred record once after the last record, whatever its due time."""
        self._retries_deferred = True
        return self

    def run(self, service: Service) -> Report:
        """Raises AssertionError if a handler fails or an expectation is not met."""
        # In an event loop, Django hides the connections of this thread.
        if _package(service) == "django":
            refuse_atomic(self._database)
        return block_on(self._run(service))

    async def run_async(self, service: Service) -> Report:
        """Like `run`, in the current event loop."""
        if _package(service) == "django":
            await refuse_atomic_async(self._database)
        return await self._run(service)

    async def _run(self, service: Service) -> Report:
        if _package(service) == "sqlalchemy":
            await refuse_uncommitted(self._database)

        unfenced: dict[str, str] = {}
        token = _unfenced.drilled.set(unfenced)
        try:
            result = await service._perform(self._start, self._database, self._routes(service))
        except Error as error:
            if "DATABASE_URL" in str(error):
                error.add_note("In a drill, the argument of Drill() replaces DATABASE_URL.")
            raise
        finally:
            _unfenced.drilled.reset(token)

        passed, summary, committed, letters, deferred, published = result
        summary += "".join(f"\n  unfenced write: {each}" for each in unfenced.values())
        if not passed:
            raise AssertionError(summary)

        return Report(
            summary,
            committed,
            [DeadLetter(*fields) for fields in letters],
            [Deferred(*fields) for fields in deferred],
            [Published(*fields) for fields in published],
            list(unfenced.values()),
        )

    def _routes(self, service: Service) -> list[Route]:
        routes = [copy.copy(route) for route in service._routes]
        for route in routes:
            route.is_drilled = True

        for topic, step in self._steps.items():
            replaced = [each for each in routes if each.selection.topic == topic and each.before]
            if not replaced:
                raise ValueError(f"the service has no `before` step for topic {topic}")
            for route in replaced:
                route.before = step
        return routes

    def _start(self, plan: Plan) -> Host:
        deferred = self._deferred_count, self._retries_deferred
        return plan.drill(self._inputs, self._expectations, self._published, *deferred)


def _package(service: Service) -> str | None:
    return package_of(service._routes[0]) if service._routes else None
