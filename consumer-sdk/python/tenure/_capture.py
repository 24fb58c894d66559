"""Lets a test call a handler directly, and lists what the test publishes."""

import json
from dataclasses import dataclass
from typing import Any, Self

from . import _effects, _outbox
from ._context import run_blocking
from ._step import Step
from ._wires import resolve

HAS_OUTBOX = "SELECT to_regclass('tenure_outbox') IS NOT NULL"
LAST_ID = "SELECT coalesce(max(id), 0) FROM tenure_outbox"

# As text, which every driver and row factory returns unchanged.
RECORDS_AFTER = """SELECT coalesce(json_agg(json_build_array(
    topic, encode(record_key, 'hex'), encode(record_value, 'hex'), header_names,
    ARRAY(SELECT encode(bytes, 'hex') FROM unnest(header_values) AS bytes)
) ORDER BY id), '[]')::text FROM tenure_outbox WHERE id > {:d}"""


@dataclass(frozen=True)
class Published:
    """A record that a handler has published."""

    topic: str
    """The output topic."""
    key: bytes | None
    """The key, as it would be sent."""
    value: bytes | None
    """The value, as it would be sent; `None` for a tombstone."""
    headers: list[tuple[str, bytes | None]]
    """The names and values of the headers."""


class Capture:
    """A block in which a test calls handlers or other code that publishes, without a service.

    `tx` is the PostgreSQL connection or session of that code; omit it if nothing is published.
    At the end of a block that raised nothing, the callbacks of `after_commit` run, and
    `published` receives the block's records. The block is no transaction of its own.

    An async test uses `async with`. The block first creates the outbox if it is missing, in the
    open transaction of `tx` if there is one. It adds no transaction, decoder, `before` step or
    middleware, and a handler that calls `tenure.queue` needs a drill. It passes on the exceptions
    of callbacks.

    In such a block, and under Django's test runner or pytest-django, `publish` declares its topic
    in the database, with a limit of 1 MB. Elsewhere, the service must have started once.
    """

    def __init__(self, tx: object = None) -> None:
        self._tx = tx
        self._published: list[Published] | None = None

    @property
    def published(self) -> list[Published]:
        """The records of the block, in order, without those that were rolled back."""
        if self._published is None:
            raise ValueError(
                "pass the connection or session to Capture, and read `published` after the block "
                "has ended without an exception"
            )
        return self._published

    def __enter__(self) -> Self:
        if hasattr(self._session, "__aenter__") or hasattr(self._session, "fetchval"):
            raise TypeError("the transaction is async: use `async with Capture(...)`")

        run_blocking(self._open(is_async=False))
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        run_blocking(self._close(has_failed=error_type is not None))

    async def __aenter__(self) -> Self:
        await self._open(is_async=True)
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        await self._close(has_failed=error_type is not None)

    @property
    def _session(self) -> Any:
        tx: Any = self._tx
        return tx() if hasattr(tx, "session_factory") else tx

    async def _open(self, is_async: bool) -> None:
        self._published = None
        if self._tx is not None:
            await self._prepare(self._session)
            _outbox.captures.add(self)

        self._effects = _effects.Effects(is_async)
        self._token = _effects.current.set(self._effects)

    async def _prepare(self, tx: Any) -> None:
        was_idle = _is_idle(tx)
        await _query(tx, _outbox.install_sql(), has_result=False)
        self._last_id = await _query(tx, LAST_ID)

        # The block may want to begin the transaction itself.
        if was_idle and not _is_idle(tx):
            await resolve(tx.commit())

    async def _close(self, has_failed: bool) -> None:
        effects = self._effects
        effects.is_running = False
        _effects.current.reset(self._token)

        try:
            if not has_failed:
                effects.check_published()
                for callback in effects.callbacks:
                    await (resolve(callback()) if effects.is_async else Step(callback)())
                self._published = None if self._tx is None else await self._read()
        finally:
            _outbox.captures.discard(self)

    async def _read(self) -> list[Published]:
        # A rollback in the block may have undone the installation.
        if not await _query(self._session, HAS_OUTBOX):
            return []

        rows = json.loads(await _query(self._session, RECORDS_AFTER.format(self._last_id)))
        return [_record(*row) for row in rows]


def _record(
    topic: str, key: str | None, value: str | None, names: list[str], values: list[str | None]
) -> Published:
    headers = list(zip(names, map(_bytes, values), strict=True))
    return Published(topic, _bytes(key), _bytes(value), headers)


def _bytes(digits: str | None) -> bytes | None:
    return None if digits is None else bytes.fromhex(digits)


def _is_idle(tx: Any) -> bool:
    """For SQLAlchemy and psycopg, whose first statement opens a transaction."""
    if hasattr(tx, "get_nested_transaction"):
        return not tx.in_transaction()
    return getattr(getattr(tx, "info", None), "transaction_status", None) == 0


async def _query(tx: Any, sql: str, has_result: bool = True) -> Any:
    """Returns the only value of the result, with any PostgreSQL driver."""
    if hasattr(tx, "flush"):
        tx = await resolve(tx.connection())
    if hasattr(tx, "exec_driver_sql"):
        _require_postgres(tx.dialect.name)
        result = await resolve(tx.exec_driver_sql(sql))
        return result.scalar() if has_result else None
    if hasattr(tx, "fetchval"):
        return await tx.fetchval(sql)
    if not hasattr(tx, "cursor"):
        raise TypeError(f"pass a database connection or session, not {type(tx).__name__}")

    _require_postgres("sqlite" if hasattr(tx, "executescript") else getattr(tx, "vendor", None))
    cursor = tx.cursor()
    try:
        await resolve(cursor.execute(sql))
        row = await resolve(cursor.fetchone()) if has_result else [None]
    finally:
        await resolve(cursor.close())
    return next(iter(row.values() if isinstance(row, dict) else row))


def _require_postgres(name: str | None) -> None:
    if name not in (None, "postgresql"):
        raise TypeError(f"publishing requires PostgreSQL: on {name}, use Capture() without `tx`")
