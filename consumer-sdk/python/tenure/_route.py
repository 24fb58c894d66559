"""A topic's decoder, `before` step and handler, and what their signatures declare."""

import inspect
from collections.abc import Callable
from typing import Annotated, Any, get_args, get_origin

from ._decoders import Decoder, decoder_for
from ._native import Call, Message

CONCURRENCY_MAX = 10_000


class Step:
    """A function of the user."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.name = getattr(function, "__name__", type(function).__name__)
        if not callable(function):
            raise TypeError(f"{function!r} is not a function")

        candidates = function, inspect.unwrap(function), type(function).__call__
        self.is_async = any(map(inspect.iscoroutinefunction, candidates))

    async def __call__(self, *arguments: object) -> Any:
        result = self.function(*arguments)
        if self.is_async:
            result = await result

        # Its body has not run, so a commit would skip the record.
        if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError(
                f"{self.name} returned a {type(result).__name__} that never ran: "
                "await it, or remove `yield`"
            )
        return result


class Route:
    def __init__(
        self,
        handler: Callable[..., object],
        takes_batches: bool,
        decoder: Decoder | None,
        before: Callable[..., object] | None,
        concurrency: int,
    ) -> None:
        if not 1 <= concurrency <= CONCURRENCY_MAX:
            raise ValueError(f"concurrency must be from 1 to {CONCURRENCY_MAX}, not {concurrency}")
        if decoder is not None and Step(decoder).is_async:
            raise TypeError("a decoder cannot be async: decode in a `before` step instead")

        self.handler = Step(handler)
        self.takes_batches = takes_batches
        self.before = None if before is None else Step(before)
        self.concurrency = None if before is None else concurrency

        message_type, *rest = _parameter_types(self.handler)
        value_type = self._value_type(message_type)
        self.transaction_type = (get_origin(rest[0]) or rest[0]) if rest else None
        self._decode = decoder or decoder_for(value_type)

    def messages(self, call: Call) -> list[Message[Any, Any]]:
        payloads, decode = call.payloads(), self._decode
        return call.take_messages(payloads, [decode(payload) for payload in payloads])

    def _value_type(self, hint: Any) -> Any:
        if hint in (inspect.Parameter.empty, Any):
            return Any

        if self.takes_batches:
            hint = next(iter(get_args(hint)), None)
        if (get_origin(hint) or hint) is not Message:
            raise TypeError(
                f"annotate the first parameter of {self.handler.name} as tenure.Message[T] "
                "for `on`, or as list[tenure.Message[T]] for `on_batch`"
            )
        return next(iter(get_args(hint)), Any)


def _parameter_types(handler: Step) -> list[Any]:
    try:
        signature = inspect.signature(handler.function, eval_str=True)
    except NameError as error:
        raise TypeError(
            f"the annotations of {handler.name} must be importable at run time: {error}"
        ) from None

    parameters = signature.parameters.values()
    hints = [each.annotation for each in parameters if each.kind < each.VAR_POSITIONAL][:2]
    try:
        signature.bind(hints[0], *hints[1:])
    except (TypeError, IndexError):
        raise TypeError(
            f"{handler.name} must take (message, tx), or (message) without a database"
        ) from None
    return [get_args(hint)[0] if get_origin(hint) is Annotated else hint for hint in hints]
