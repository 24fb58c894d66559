"""A topic's decoder, `before` step and handler, and what their signatures declare."""

import asyncio
import inspect
from collections.abc import Callable
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from ._custom_decoder import Decoder, custom_decoder
from ._decoders import decoder_for
from ._native import Call, Error, Message, with_fields
from ._retained import USED, Retained
from ._selection import Selection
from ._step import Step

DEFAULT_CONCURRENCY = 16
CONCURRENCY_MAX = 10_000


class Route:
    def __init__(
        self,
        selection: Selection,
        handler: Callable[..., object],
        takes_batches: bool,
        shares: bool | None,
        decoder: Decoder | None,
        before: Callable[..., object] | None,
        concurrency: int | None,
        parallel_keys: int | None,
    ) -> None:
        _check_count("concurrency", concurrency)
        _check_count("parallel_keys", parallel_keys)
        if concurrency is not None and before is None:
            raise TypeError(
                "concurrency= applies only to a `before` step: remove it, or use "
                f"on(..., parallel_keys={concurrency}) to handle several keys at once"
            )

        self.selection = selection
        self.handler = Step(handler)
        self.takes_batches = takes_batches
        self.shares = shares
        self.before = None if before is None else Step(before)
        self.concurrency = None if before is None else concurrency or DEFAULT_CONCURRENCY
        self.parallel_keys = parallel_keys
        # A drill's handlers get what a repeated attempt would get.
        self.is_drilled = False

        if self.before and not self.before.accepts(1):
            raise TypeError(f"before={self.before.name} must take (message), and no transaction")

        message_type, *rest = _parameter_types(self.handler)
        value_type = self._value_type(message_type)
        self.accepts_tombstones = _is_optional(value_type)
        self.transaction_type = (get_origin(rest[0]) or rest[0]) if rest else None
        self.decoder = None if decoder is None else custom_decoder(decoder)
        self._decode = None if self.decoder else decoder_for(value_type)

    @property
    def needs_threads(self) -> bool:
        """The built-in decoder runs in a thread too."""
        steps = [self.handler, self.decoder, *filter(None, [self.before])]
        return not all(step and step.is_async for step in steps)

    def decode(self, payload: bytes | None) -> Any:
        """Runs the built-in decoder."""
        assert self._decode, "the topic has its own decoder"
        return self._decode(payload)

    def retain(self, result: object) -> Retained:
        """Keeps the result of the `before` step for every attempt."""
        retained = Retained(result)
        if self.is_drilled and self.before and retained.copy() is USED:
            raise Error(
                f"the result of {self.before.name} cannot be copied ({retained.problem}), so after "
                "a rollback the step would run again inside the transaction: return plain data"
            )
        return retained

    def take_messages(self, call: Call) -> list[Message[Any, Any]]:
        """Returns what Rust has kept for each record, which must pass through `unused`."""
        return call.take_messages(USED, not (self.decoder or self._is_repeat(call)))

    async def unused(
        self, call: Call, kept: Message[Any, Any], loop: asyncio.AbstractEventLoop
    ) -> Message[Any, Any]:
        """Returns a message that no other call has seen. Its `before` result may be `USED`."""
        is_repeat = self._is_repeat(call)
        take = Retained.copy if is_repeat else Retained.take
        result = kept.before and take(kept.before)

        value = kept.value
        if self._decode and (is_repeat or value is USED):
            value = self._decode(kept.payload)
        elif self.decoder and (value := take(value)) is USED:
            value = (await self.decoded_again(kept, loop)).value
        elif self._decode and not self.before:
            return kept
        return with_fields(kept, value, result)

    def _is_repeat(self, call: Call) -> bool:
        return self.is_drilled or call.kind == "before"

    async def decoded_again(
        self, message: Message[Any, Any], loop: asyncio.AbstractEventLoop
    ) -> Message[Any, Any]:
        if not self.decoder:
            return with_fields(message, self.decode(message.payload), None)

        retained = await self.decoder.from_other_lane(with_fields(message, None, None), loop)
        return with_fields(message, retained.take(), None)

    def _value_type(self, hint: Any) -> Any:
        if hint in (inspect.Parameter.empty, Any):
            return Any

        if self.takes_batches:
            hint = _unalias(next(iter(get_args(hint)), None))
        if (get_origin(hint) or hint) is not Message:
            raise TypeError(
                f"annotate the first parameter of {self.handler.name} as tenure.Message[T] "
                "for `on`, or as list[tenure.Message[T]] for `on_batch`"
            )
        return next(iter(get_args(hint)), Any)


def _check_count(option: str, count: int | None) -> None:
    if count is None:
        return

    # True would allow one call.
    if isinstance(count, bool) or not isinstance(count, int):
        raise TypeError(f"{option} must be a number of calls, not {count!r}")
    if not 1 <= count <= CONCURRENCY_MAX:
        raise ValueError(f"{option} must be from 1 to {CONCURRENCY_MAX}, not {count}")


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
    return [_unalias(hint) for hint in hints]


def _is_optional(hint: Any) -> bool:
    hint = _unalias(hint)
    if get_origin(hint) not in (Union, UnionType):
        return False
    return any(each is NoneType or _is_optional(each) for each in get_args(hint))


def _unalias(hint: Any) -> Any:
    """Removes `Annotated`, and resolves an alias that a `type` statement has defined."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Annotated:
        return _unalias(arguments[0])
    if type(alias := origin or hint).__name__ != "TypeAliasType":
        return hint

    value = alias.__value__
    if arguments:
        given = dict(zip(alias.__type_params__, arguments, strict=False))
        value = value[tuple(given.get(each, Any) for each in value.__parameters__)]
    return _unalias(value)
