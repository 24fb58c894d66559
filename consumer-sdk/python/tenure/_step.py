"""Calls a function of the user, whether it is async or not."""

import asyncio
import inspect
from collections.abc import Callable
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

LAZY_TYPES = AsyncGeneratorType, CoroutineType, GeneratorType


class Step:
    """A function of the user."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.name = getattr(function, "__name__", type(function).__name__)
        if not callable(function):
            raise TypeError(f"{function!r} is not a function")

        candidates = function, inspect.unwrap(function), type(function).__call__
        self.is_async = any(map(inspect.iscoroutinefunction, candidates))

    def accepts(self, count: int) -> bool:
        """Whether the function takes `count` positional arguments, or has no known signature."""
        try:
            # A decorator may supply further arguments itself.
            signature = inspect.signature(self.function, follow_wrapped=False)
        except (TypeError, ValueError):
            return True

        try:
            signature.bind(*[None] * count)
        except TypeError:
            return False
        return True

    async def __call__(self, *arguments: object) -> Any:
        result = self.function(*arguments)
        if self.is_async:
            result = await result

        # Its body has not run, so a commit would skip the record.
        if isinstance(result, LAZY_TYPES):
            raise TypeError(
                f"{self.name} returned a {type(result).__name__} that never ran: "
                "await it, remove `yield`, or return a list"
            )
        return result

    async def from_other_lane(self, argument: object, loop: asyncio.AbstractEventLoop) -> Any:
        """Calls the function from a lane that may be of the other kind."""
        if has_running_loop() == self.is_async:
            return await self(argument)
        if self.is_async:
            return asyncio.run_coroutine_threadsafe(self(argument), loop).result()
        return await asyncio.to_thread(self.function, argument)


def has_running_loop() -> bool:
    try:
        return asyncio.get_running_loop().is_running()
    except RuntimeError:
        return False
