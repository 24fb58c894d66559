"""Queued writes on psycopg, which sends them in pipeline mode."""

from contextlib import AsyncExitStack, suppress
from typing import Any

from psycopg.errors import PipelineAborted

from .._context import run_blocking
from .._queue import Queue, Run, Write
from .._wires import resolve
from .._wires.psycopg import text_of
from .layered import enter


class PsycopgQueue(Queue):
    """Replaces the connection's lock, which psycopg takes before all I/O, by one that flushes."""

    def __init__(self, raw: Any, is_async: bool) -> None:
        super().__init__(is_async)
        self._raw = raw
        self._lock: Any = None

    @property
    def _is_connection_busy(self) -> bool:
        return bool(self._raw.lock.locked())

    def text_of(self, statement: object) -> str:
        return text_of(statement)

    def add(self, write: Write) -> None:
        if self._lock is None:
            self._lock = self._raw.lock
            self._raw.lock = _FlushingLock(self._lock, self)
        super().add(write)

    def close(self) -> None:
        super().close()
        if self._lock is not None:
            self._raw.lock, self._lock = self._lock, None

    async def _send(self, runs: list[Run]) -> None:
        # Inside the handler's own pipeline, only another one waits for the result.
        if len(runs) == len(runs[0].parameters) == 1 and not self._raw.pgconn.pipeline_status:
            return await self._execute(runs)

        pipeline = AsyncExitStack()
        await enter(pipeline, self._raw.pipeline())
        try:
            await self._execute(runs)
        except BaseException:
            # If it were given the error, psycopg would warn of the writes after the failed one.
            with suppress(PipelineAborted):
                await pipeline.aclose()
            raise
        await pipeline.aclose()

    async def _execute(self, runs: list[Run]) -> None:
        for statement, parameters in runs:
            if len(parameters) == 1:
                await resolve(self._raw.execute(statement, parameters[0]))
            else:
                await resolve(self._raw.cursor().executemany(statement, parameters))


class _FlushingLock:
    def __init__(self, lock: Any, queue: Queue) -> None:
        self._lock = lock
        self._queue = queue

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)

    def __enter__(self) -> None:
        run_blocking(self._queue.flush())
        self._lock.acquire()

    def __exit__(self, *_: object) -> None:
        self._lock.release()

    async def __aenter__(self) -> None:
        await self._queue.flush()
        await self._lock.acquire()

    async def __aexit__(self, *_: object) -> None:
        self._lock.release()
