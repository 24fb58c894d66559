"""Adapts what `decoder=` takes."""

import inspect
import sys
from collections.abc import Callable
from time import monotonic
from typing import Any

from ._native import Message
from ._retained import Retained
from ._step import Step

Decoder = Callable[[bytes | None], Any] | Callable[[bytes | None, Message[None]], Any]

# A call that takes this many seconds may have queried a server, such as a schema registry.
SLOW_SECONDS = 0.001


def custom_decoder(decoder: Callable[..., Any]) -> Step:
    """Returns a step from an undecoded message to its retained value.

    A repeated attempt decodes again, because a copy of every value would cost more than decoding.
    Only the value of a slow call is copied, so that no transaction waits for that call.
    """
    serialization = sys.modules.get("confluent_kafka.serialization")
    if serialization and isinstance(decoder, serialization.Deserializer):
        from ._confluent import adapt

        decoder = adapt(decoder)

    given = Step(decoder)
    # An optional second parameter, as in `int` or `bytes.decode`, has another meaning.
    argument_count = 1 if given.accepts(1) else 2
    if not given.accepts(argument_count):
        raise TypeError("a decoder must take (payload) or (payload, record)")

    def decode(record: Message[None]) -> Retained:
        started = monotonic()
        value = decoder(*(record.payload, record)[:argument_count])
        if inspect.iscoroutine(value):
            value.close()
            raise TypeError(f"{given.name} returned a coroutine: define it with `async def`")
        return Retained(value, monotonic() - started >= SLOW_SECONDS)

    async def decode_async(record: Message[None]) -> Retained:
        started = monotonic()
        value = await decoder(*(record.payload, record)[:argument_count])
        return Retained(value, monotonic() - started >= SLOW_SECONDS)

    return Step(decode_async if given.is_async else decode)
