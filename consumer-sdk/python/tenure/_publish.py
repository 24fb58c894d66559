"""Inserts a record into the outbox, with the transaction of any PostgreSQL driver."""

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any
from uuid import UUID

from . import _outbox
from ._native import publish_sql
from ._wires import resolve

Key = str | bytes | int | UUID | None
Headers = Mapping[str, str | bytes | None] | Iterable[tuple[str, str | bytes | None]]


def statement(group: str, topic: str, key: Key, value: object, headers: Headers | None) -> str:
    pairs = _pairs(headers)
    given = {name.lower() for name, _ in pairs}
    if "traceparent" not in given:
        pairs += _pairs(each for each in _trace_reader()().items() if each[0] not in given)

    sql = publish_sql(group, topic, _key(key), encode(value), pairs)
    return _outbox.declaring(group, topic, sql) if _outbox.is_under_test() else sql


def encode(value: object) -> bytes | None:
    """Bytes stay unchanged, `None` is a tombstone, and the rest becomes JSON."""
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    return None if value is None else _json_encoder()(value)


def run(tx: Any, sql: str) -> None:
    for result in _steps(tx, sql):
        if inspect.isawaitable(result):
            getattr(result, "close", lambda: None)()
            raise TypeError("the transaction is async: use `await service.publish_async(...)`")


async def run_async(tx: Any, sql: str) -> None:
    for result in _steps(tx, sql):
        await resolve(result)


def _steps(tx: Any, sql: str) -> Iterator[object]:
    """Yields the result of each call of the driver, which may need awaiting."""
    if hasattr(tx, "session_factory"):
        yield from _steps(tx(), sql)
    elif hasattr(tx, "run_sync"):
        yield tx.run_sync(run, sql)
    elif hasattr(tx, "flush"):
        # The locks of changed rows must precede the record's ID, which orders it.
        yield tx.flush()
        yield from _steps(tx.connection(), sql)
    elif hasattr(tx, "exec_driver_sql"):
        yield tx.exec_driver_sql(sql)
    elif hasattr(tx, "execute"):
        yield tx.execute(sql)
    elif hasattr(tx, "cursor"):
        with tx.cursor() as cursor:
            yield cursor.execute(sql)
    else:
        raise TypeError(f"pass a database connection or session first, not {type(tx).__name__}")


def _key(key: Key) -> bytes | None:
    if isinstance(key, int) and not isinstance(key, bool):
        # `str` of an enum would be its name.
        return b"%d" % key
    return _bytes("the key", str(key) if isinstance(key, UUID) else key)


def _pairs(headers: Headers | None) -> list[tuple[str, bytes | None]]:
    given: list[Any] = list(headers.items() if isinstance(headers, Mapping) else headers or ())
    if any(isinstance(pair, str) or not isinstance(pair[0], str) for pair in given):
        raise TypeError("headers must be a mapping from str, or pairs of a name and a value")
    return [(name, _bytes(f"header {name}", each)) for name, each in given]


def _bytes(subject: str, value: object) -> bytes | None:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if value is not None:
        raise TypeError(f"{subject} must be str or bytes, not {type(value).__name__}")
    return None


@cache
def _json_encoder() -> Callable[[object], bytes]:
    # Slow to import.
    from ._encoder import encode_json

    return encode_json


@cache
def _trace_reader() -> Callable[[], dict[str, str]]:
    try:
        from ._tracing import current_headers
    except ImportError:
        return dict
    return current_headers
