from dataclasses import dataclass
from typing import Any, Generic, Literal, final

from typing_extensions import TypeVar

_T = TypeVar("_T", default=Any, covariant=True)
_B = TypeVar("_B", default=None, covariant=True)

_Described = tuple[str, tuple[str, float] | None, str | None, str | None, str | None]

__version__: str

# The decorator only declares the constructor and the read-only fields.
@final
@dataclass(frozen=True, eq=False, match_args=False)
class Message(Generic[_T, _B]):
    """A record with its decoded value and the result of its `before` step."""

    value: _T
    before: _B = ...
    payload: bytes | None = None
    """The undecoded value; `None` for a tombstone."""
    key: bytes | None = None
    headers: list[tuple[str, bytes | None]] = ...
    topic: str = ""
    topic_id: str = ""
    partition: int = 0
    offset: int = 0
    timestamp_ms: int | None = None
    attempt: int = 1
    """1 at first, and one more after each `RetryAfter`. Rollbacks and errors do not count."""
    resource: str = ""
    """The name of the partition's fence."""
    epoch: int = 0
    """The fencing token, which rises with each owner of the partition."""
    token: str | None = None
    """The signed grant, if the coordinator has a signing key."""

    @property
    def idempotency_key(self) -> str:
        """Identifies the record in every attempt and under every owner."""

    def header(self, name: str) -> bytes | None:
        """Returns the value of the last header called `name`."""

    def __getnewargs__(self) -> tuple[Any, ...]: ...

class Error(Exception): ...

class Settings:
    database_url: str | None
    has_database_login: bool
    def __init__(
        self, group: str, variables: dict[str, str], kafka: list[tuple[str, str]] | None
    ) -> None: ...
    @staticmethod
    def variables() -> list[str]: ...
    def read_database_login(self) -> dict[str, str]: ...
    def sqlite_path(self) -> str: ...

class Call:
    lane: int
    kind: Literal[
        "run",
        "begin",
        "execute",
        "decode",
        "handle",
        "flush",
        "before",
        "commit",
        "roll_back",
        "close",
    ]
    text: str
    route: int
    def payloads(self) -> list[bytes | None]: ...
    def retained(self) -> tuple[list[Any], list[Any]]: ...
    def take_messages(
        self, payloads: list[bytes | None], values: list[Any], results: list[Any]
    ) -> list[Message[Any, Any]]: ...
    def return_rows(self, rows: list[list[str | None]]) -> None: ...
    def return_handled(self, has_queued: bool) -> None: ...
    def return_value(self, value: object) -> None: ...
    def return_decoded(self, values: list[object], failures: dict[int, _Described]) -> None: ...
    def fail(self, described: _Described) -> None: ...

class Host:
    def fileno(self) -> int: ...
    def is_inherited(self) -> bool: ...
    def take(self) -> list[Call]: ...
    def stop(self) -> None: ...
    def is_running(self) -> bool: ...
    def has_started(self) -> bool: ...
    def is_ready(self) -> bool: ...
    def result(self) -> Any: ...

class Plan:
    def __init__(self, settings: Settings, store: str, schema: list[str]) -> None: ...
    def add_topic(
        self,
        name: str,
        headers: list[tuple[str, bytes]],
        fields: list[tuple[str, str]],
        takes_batches: bool,
        concurrency: int | None,
    ) -> None: ...
    def add_output(self, topic: str) -> None: ...
    def run(self, shares_address: bool) -> Host: ...
    def list_letters(self, limit: int) -> Host: ...
    def retry_letter(self, id: str) -> Host: ...
    def retry_letters(self) -> Host: ...
    def drill(
        self,
        inputs: list[tuple[str, bytes | None, bytes | None, list[tuple[str, bytes]]]],
        expectations: list[tuple[str, str]],
        published: list[tuple[str, str]],
        deferred_count: int | None,
        retries_deferred: bool,
    ) -> Host: ...

class Lock:
    def acquire(self, settings: Settings, name: str) -> Host: ...
    def grant(self) -> tuple[str, int, str] | None: ...
    def is_live(self) -> bool: ...
    def is_held(self) -> bool: ...

def set_log_level(minimum: int) -> None: ...
def take_log() -> list[tuple[int, str, dict[str, object]]]: ...
def metrics() -> str: ...
def publish_sql(
    group: str,
    topic: str,
    key: bytes | None,
    value: bytes | None,
    headers: list[tuple[str, bytes | None]],
) -> str: ...
def parse_postgres_url(url: str) -> dict[str, str]: ...
