"""asyncpg."""

import asyncio
import io
import re
import socket
import ssl
import traceback
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

import asyncpg

from .. import _fork
from .._errors import Diagnosis
from .._native import Error, split_script
from . import CONNECTION_FAILURE, Rows, Wire
from .asyncpg_protocol import WatchedProtocol

CANCEL_WAIT_SECONDS = 1

COPY_ESCAPES = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}

# asyncpg reports these outages with Python's own exceptions. The first match gives the SQLSTATE.
CLIENT_ERRORS: list[tuple[type[BaseException], str]] = [
    (TimeoutError, "57014"),
    # The cause of the error of `asyncio.timeout`.
    (asyncio.CancelledError, "57014"),
    (ssl.SSLCertVerificationError, "28000"),
    (OSError, CONNECTION_FAILURE),
    (asyncpg.TargetServerAttributeNotMatched, CONNECTION_FAILURE),
]

# The parameters of libpq that asyncpg reads from a URL.
URL_PARAMETERS = {
    *("user", "password", "passfile", "dbname", "application_name", "options"),
    *("sslmode", "sslrootcert", "sslcert", "sslkey", "sslnegotiation", "target_session_attrs"),
}
SOCKET_OPTIONS = {
    "keepalives_idle": "TCP_KEEPIDLE",
    "keepalives_interval": "TCP_KEEPINTVL",
    "keepalives_count": "TCP_KEEPCNT",
    "tcp_user_timeout": "TCP_USER_TIMEOUT",
}
OWN_PARAMETERS = {"host", "port", "connect_timeout", "load_balance_hosts", "keepalives"}


class AsyncpgWire(Wire):
    commits_in_script = True

    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        # Without the proxy of a pool.
        self.connection = getattr(raw, "_con", raw)

    @property
    def in_transaction(self) -> bool:
        return self.is_closed or self.raw.is_in_transaction()

    @property
    def is_closed(self) -> bool:
        # A pool takes a closed connection back, and its proxy then refuses every call.
        with suppress(asyncpg.InterfaceError):
            return bool(self.raw.is_closed())
        return True

    @property
    def process_id(self) -> int:
        return int(self.raw.get_server_pid())

    async def query(self, sql: str) -> Rows:
        rows: Rows = []
        for part, may_return_rows in split_script(sql):
            # An unnamed statement also works behind a pooler.
            described = may_return_rows and await self.raw.prepare(part, name="")
            if described and described.get_attributes():
                rows += await self._copy(part)
            else:
                await self.raw.execute(part)
        return rows

    async def execute(self, sql: str) -> Rows:
        # asyncpg fails on a script without statements.
        if sql.strip():
            await self.raw.execute(sql)
        return []

    def watch(self) -> None:
        """asyncpg's query loggers miss prepared statements, cursors and `COPY`."""
        self.connection._protocol = WatchedProtocol(self.connection._protocol, self)

    def detach(self) -> None:
        # A connection that has been terminated has no protocol.
        if isinstance(protocol := self.connection._protocol, WatchedProtocol):
            self.connection._protocol = protocol.target

    async def adapt_to_pooler(self) -> None:
        """asyncpg cannot turn off the cache of an open connection."""
        if self.raw._stmt_cache.get_max_size() and await self._is_pooled():
            raise asyncpg.FeatureNotSupportedError(
                "behind a pooler, asyncpg's statement cache can run another client's statement: "
                "pass statement_cache_size=0 to create_pool(), or in SQLAlchemy's connect_args"
            )

    async def refuse_counted_names(self) -> None:
        is_old = tuple(map(int, asyncpg.__version__.split(".")[:2])) < (0, 31)
        if is_old and await self._is_pooled():
            raise asyncpg.FeatureNotSupportedError(
                f"behind a pooler, SQLAlchemy with asyncpg {asyncpg.__version__} can run another "
                "client's statement: upgrade asyncpg to 0.31 or later"
            )

    def interrupt(self) -> None:
        self.is_interrupted = True
        if not self.is_closed:
            self.raw.terminate()

    async def discard(self) -> None:
        # A handler's timeout has left a cancel request under way. terminate() would cut it short,
        # at which PgBouncer 1.18 exits.
        try:
            if requests := self.connection._cancellations:
                await asyncio.wait(requests, timeout=CANCEL_WAIT_SECONDS)
        finally:
            self.interrupt()

    def after_fork(self) -> None:
        super().after_fork()
        disconnect(self.connection)

    @staticmethod
    def diagnosis(error: BaseException) -> Diagnosis | None:
        if isinstance(error, asyncpg.PostgresError):
            fields = "sqlstate", "detail", "server_source_function"
            return Diagnosis(*(getattr(error, name) for name in fields))

        code = next((code for kind, code in CLIENT_ERRORS if isinstance(error, kind)), None)
        return Diagnosis(code) if code and _has_passed_through_asyncpg(error) else None

    async def _copy(self, query: str) -> Rows:
        """`COPY` is the only way to get the text format from asyncpg."""
        output = io.BytesIO()

        async def write(data: bytes) -> None:
            output.write(data)

        await self.raw.copy_from_query(query, output=write)
        lines = output.getvalue().decode().split("\n")[:-1]
        return [list(map(_copied_value, line.split("\t"))) for line in lines]


def disconnect(connection: Any) -> None:
    """Makes an inherited connection unusable in a forked child."""
    if not connection.is_closed():
        _fork.disconnect(connection._transport.get_extra_info("socket").fileno())


def _has_passed_through_asyncpg(error: BaseException) -> bool:
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    return any(frame.f_globals.get("__name__", "").startswith("asyncpg.") for frame in frames)


def _copied_value(text: str) -> str | None:
    if text == r"\N":
        return None
    return re.sub(r"\\(.)", lambda escape: COPY_ESCAPES.get(escape[1], escape[1]), text)


def check_parameters(parameters: dict[str, str]) -> None:
    unsupported = parameters.keys() - URL_PARAMETERS - SOCKET_OPTIONS.keys() - OWN_PARAMETERS
    if parameters.get("channel_binding") != "require":
        unsupported.discard("channel_binding")

    if unsupported:
        names = ", ".join(sorted(unsupported))
        raise Error(f"asyncpg does not support {names}: change DATABASE_URL, or use psycopg")


async def connect(parameters: dict[str, str]) -> Any:
    """Connects to one host."""
    host, port = parameters.get("host"), parameters.get("port")
    url = "postgres://?" + urlencode(
        {name: value for name, value in parameters.items() if name in URL_PARAMETERS}
    )
    options: dict[str, Any] = {
        "host": host or None,
        "port": int(port) if port else None,
        "timeout": int(parameters["connect_timeout"]) or None,
    }
    connection = await asyncpg.connect(url, **options)

    # A pooler invents the process ID, and may not support prepared statements.
    is_direct = f"SELECT WHERE pg_backend_pid() = {connection.get_server_pid()}"
    try:
        status = await connection.execute(is_direct)
    except BaseException:
        connection.terminate()
        raise

    if status != "SELECT 1":
        await connection.close()
        connection = await asyncpg.connect(url, statement_cache_size=0, **options)

    _set_socket_options(connection, parameters)
    return connection


def _set_socket_options(connection: Any, parameters: dict[str, str]) -> None:
    endpoint = connection._transport.get_extra_info("socket")
    if endpoint.family == socket.AF_UNIX:
        return

    endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, parameters.get("keepalives") != "0")
    for name, option in SOCKET_OPTIONS.items():
        if (value := int(parameters.get(name, 0))) and hasattr(socket, option):
            endpoint.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
