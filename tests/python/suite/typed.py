"""Input for the type checkers, which must report exactly the decorators marked `wrong`."""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

import tenure
from tenure import Message

service = tenure.Service("billing", kafka_config={"check.crcs": True})


def charge(order: Message[int]) -> str:
    return "receipt"


async def charge_async(order: Message[int]) -> str:
    return "receipt"


def notify(order: Message) -> None: ...


@service.on("a")
def plain(order: Message[int], tx: sqlite3.Connection) -> None: ...


@service.on("b", before=charge)
def blocking(order: Message[int, str], tx: sqlite3.Connection) -> None: ...


@service.on("c", before=charge_async)
async def awaiting(order: Message[int, str | None]) -> None: ...


@service.on_batch("d", before=charge_async)
def batch(orders: list[Message[int, str]], tx: sqlite3.Connection) -> None: ...


@service.on("e", before=notify)
def without_result(order: Message[bytes], tx: sqlite3.Connection) -> None: ...


@service.on("f", before=lambda order: order.idempotency_key)
def after_lambda(order: Message[int, str], tx: sqlite3.Connection) -> None: ...


@service.on("k", parallel_keys=8)
async def parallel(order: Message[int]) -> None: ...


@service.on("l", before=charge, concurrency=32, parallel_keys=8)
def parallel_with_step(order: Message[int, str]) -> None: ...


@service.middleware
@contextmanager
def middleware(invocation: tenure.Invocation) -> Iterator[None]:
    yield


blocking(Message(1, "receipt"), sqlite3.connect(":memory:"))


@service.on("g", before=charge)  # wrong
def other_result(order: Message[int, float], tx: sqlite3.Connection) -> None: ...


@service.on("h", before=charge_async)  # wrong
def other_awaited_result(order: Message[int, float], tx: sqlite3.Connection) -> None: ...


@service.on("i", before=charge)  # wrong
def other_value(order: Message[bytes, str], tx: sqlite3.Connection) -> None: ...


@service.on_batch("j", before=charge)  # wrong
def other_batch(orders: list[Message[int, float]], tx: sqlite3.Connection) -> None: ...


@service.on_batch("m", parallel_keys=8)  # wrong
def parallel_batch(orders: list[Message[int]]) -> None: ...


@service.on("n", concurrency=8)  # wrong
def without_step(order: Message[int]) -> None: ...
