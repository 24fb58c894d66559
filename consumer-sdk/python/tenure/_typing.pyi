"""The decorators that `on` and `on_batch` return, for type checkers only."""

from collections.abc import Callable
from typing import Any, Concatenate, ParamSpec, Protocol

from typing_extensions import TypeVar

from ._native import Message

Value = TypeVar("Value", default=Any)
Result = TypeVar("Result", default=Any)

_P = ParamSpec("_P")
_R = TypeVar("_R")

class Decorator(Protocol[Value, Result]):
    def __call__(
        self, handler: Callable[Concatenate[Message[Value, Result], _P], _R], /
    ) -> Callable[Concatenate[Message[Value, Result], _P], _R]: ...

class BatchDecorator(Protocol[Value, Result]):
    def __call__(
        self, handler: Callable[Concatenate[list[Message[Value, Result]], _P], _R], /
    ) -> Callable[Concatenate[list[Message[Value, Result]], _P], _R]: ...
