"""OpenTelemetry spans that continue the trace of a record."""

from contextlib import AbstractContextManager
from typing import Any

from opentelemetry import context, propagate, trace

from ._middleware import Invocation, Middleware
from ._native import Message

tracer = trace.get_tracer("tenure")


def middleware() -> list[Middleware]:
    """Costs a call nothing until the application has set a tracer provider."""
    return [] if isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider) else [_Span]


def current_headers() -> dict[str, str]:
    """What the application's propagators write for the current context."""
    headers: dict[str, str] = {}
    propagate.inject(headers)
    return headers


class _Span(AbstractContextManager[None]):
    """The span of one message is a child of its producer's span. That of a batch links to them."""

    def __init__(self, invocation: Invocation) -> None:
        producers = [_producer_context(message) for message in invocation.messages]
        self._parent = producers.pop() if len(producers) == 1 else context.Context()

        linked = (trace.get_current_span(each).get_span_context() for each in producers)
        operation = "process" if invocation.kind == "handler" else "before"
        self._span = tracer.start_as_current_span(
            f"{operation} {invocation.topic}",
            kind=trace.SpanKind.CONSUMER,
            attributes=_attributes(invocation, operation),
            links=[trace.Link(each) for each in linked if each.is_valid],
        )

    def __enter__(self) -> None:
        # Also makes the producer's baggage current.
        self._token = context.attach(self._parent)
        self._span.__enter__()

    def __exit__(self, *outcome: Any) -> None:
        try:
            self._span.__exit__(*outcome)
        finally:
            context.detach(self._token)


def _producer_context(message: Message[Any, Any]) -> context.Context:
    headers = {name: value.decode(errors="replace") for name, value in message.headers if value}
    return propagate.extract(headers, context.Context())


def _attributes(invocation: Invocation, operation: str) -> dict[str, str | int]:
    attributes: dict[str, str | int] = {
        "messaging.system": "kafka",
        "messaging.operation.type": "process",
        "messaging.operation.name": operation,
        "messaging.destination.name": invocation.topic,
        "messaging.consumer.group.name": invocation.group,
    }

    first, *others = invocation.messages
    if others:
        return attributes | {"messaging.batch.message_count": len(invocation.messages)}
    return attributes | {
        "messaging.destination.partition.id": str(first.partition),
        "messaging.kafka.offset": first.offset,
    }
