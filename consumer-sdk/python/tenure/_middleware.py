"""Context managers around each call of a handler or a `before` step."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

from ._native import Message

T = TypeVar("T")


@dataclass(frozen=True)
class Invocation:
    """One call of a handler or a `before` step. Only a batch has several messages."""

    kind: Literal["handler", "before"]
    """Which function is called."""
    group: str
    """The service's group."""
    topic: str
    """The topic of the messages."""
    messages: Sequence[Message[Any, Any]]
    """One message, or those of a batch."""


Middleware = Callable[
    [Invocation], AbstractContextManager[object] | AbstractAsyncContextManager[object]
]


async def around(
    middleware: Sequence[Middleware],
    invocation: Invocation,
    is_async: bool,
    work: Callable[[], Awaitable[T]],
) -> T:
    """Runs `work` inside the middleware, which can replace its exception but not suppress it."""
    failure: BaseException | None = None
    async with AsyncExitStack() as stack:
        for each in middleware:
            await _enter(stack, each(invocation), is_async)

        try:
            return await work()
        except BaseException as error:
            failure = error
            raise

    # Otherwise half of the handler's writes would be committed.
    raise failure or RuntimeError("middleware failed, and other middleware suppressed the error")


async def _enter(stack: AsyncExitStack, context: Any, is_async: bool) -> None:
    if is_async and hasattr(context, "__aenter__"):
        await stack.enter_async_context(context)
    elif hasattr(context, "__enter__"):
        stack.enter_context(context)
    else:
        raise TypeError(
            f"middleware returned a {type(context).__name__}: decorate it with @contextmanager, "
            "or with @asynccontextmanager if all handlers and steps are async"
        )
