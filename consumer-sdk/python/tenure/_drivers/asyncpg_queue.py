"""Queued writes on asyncpg, which pipelines only the executions of one statement."""

import inspect
from collections.abc import Awaitable, Callable, Generator, Mapping
from functools import partial
from typing import Any

from asyncpg.connresource import ConnectionResource

from .._queue import Queue, Run, Write
from .layered import Attempt, Guarded


class AsyncpgQueue(Queue):
    def __init__(self, raw: Any) -> None:
        super().__init__(is_async=True)
        self._raw = raw
        # The number of the handler's calls of asyncpg that have not returned.
        self.running_count = 0

    @property
    def _is_connection_busy(self) -> bool:
        return self.running_count > 0

    def add(self, write: Write) -> None:
        if isinstance(write.parameters, Mapping):
            raise TypeError("asyncpg has no named parameters: pass a list")
        super().add(write)

    async def _send(self, runs: list[Run]) -> None:
        for statement, parameters in runs:
            await self._raw.executemany(statement, [each or () for each in parameters])


class Flushing(Guarded):
    """A connection whose coroutines first send the queued writes."""

    def __getattr__(self, name: str) -> Any:
        return self._member(super().__getattr__(name))

    def _member(self, found: Any) -> Any:
        return partial(self._call, found) if inspect.ismethod(found) else found

    def _call(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        result = method(*arguments, **options)
        return self._after_flush(result) if inspect.iscoroutine(result) else self._wrap(result)

    async def _after_flush(self, call: Awaitable[Any]) -> Any:
        attempt = self._tenure_attempt
        try:
            await attempt.queue.flush()
            # The call may have been created long before it is awaited.
            attempt.check()
        except BaseException:
            getattr(call, "close", lambda: None)()
            raise

        attempt.queue.running_count += 1
        try:
            return self._wrap(await call)
        finally:
            attempt.queue.running_count -= 1

    def _wrap(self, result: object) -> Any:
        attempt: Attempt = self._tenure_attempt
        return _Resource(result, attempt) if isinstance(result, ConnectionResource) else result


class _Resource(Flushing):
    """The same for a savepoint, a prepared statement or a cursor."""

    def __getattr__(self, name: str) -> Any:
        return self._member(getattr(self._target, name))

    def __aenter__(self) -> Any:
        return self._call(self._target.__aenter__)

    def __aexit__(self, *error: object) -> Any:
        return self._call(self._target.__aexit__, *error)

    def __aiter__(self) -> Any:
        return self._call(self._target.__aiter__)

    def __anext__(self) -> Any:
        return self._call(self._target.__anext__)

    def __await__(self) -> Generator[Any, Any, Any]:
        return self._after_flush(self._target).__await__()
