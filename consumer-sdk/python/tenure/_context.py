"""Runs a coroutine without a task."""

import types
from collections.abc import Coroutine, Generator
from contextvars import Context
from typing import Any, TypeVar

T = TypeVar("T")


@types.coroutine
def run_in(context: Context, coroutine: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    """Gives a coroutine its own context variables. Unlike a task, this needs no event loop."""
    resume: Any = coroutine.send
    value = None
    while True:
        try:
            awaited = context.run(resume, value)
        except StopIteration as stop:
            result: T = stop.value
            return result

        try:
            resume, value = coroutine.send, (yield awaited)
        except BaseException as error:
            resume, value = coroutine.throw, error


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of a synchronous lane or library, which never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("a synchronous coroutine suspended")
