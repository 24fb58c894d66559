"""Kafka consumer services whose database writes are fenced and applied exactly once.

Names that are not exported here, or by `testing`, `django` or `alembic`, are private.

## Logs

The level of the logger `tenure` also selects the messages of the Rust code; `TENURE_LOG` has no
effect. A transient database error, such as a deadlock, is a warning, with a traceback only at the
level `DEBUG`.

Each field of a log event, such as `topic`, `partition` or `offset`, is an attribute of its
`logging` record. A name that `LogRecord` already uses gets the prefix `tenure_`. Line breaks and
control characters in the text are escaped.

## Traces

The spans are named `process TOPIC` and `before TOPIC`, and have OpenTelemetry's `messaging.*`
attributes. The global propagator reads the record's headers, so baggage is continued too. The span
of a batch links to its records instead. A published record gets the headers that the application's
propagators write.
"""

from ._effects import after_commit
from ._errors import LockLost, Pause, Reject, RetryAfter, Skip
from ._letters import DeadLetter, RetryReport
from ._lock import Lease, lock
from ._middleware import Invocation
from ._native import Error, Message
from ._native import __version__ as __version__
from ._queue import queue
from ._service import Service

__all__ = [
    "DeadLetter",
    "Error",
    "Invocation",
    "Lease",
    "LockLost",
    "Message",
    "Pause",
    "Reject",
    "RetryAfter",
    "RetryReport",
    "Service",
    "Skip",
    "after_commit",
    "lock",
    "queue",
]
