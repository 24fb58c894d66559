"""Kafka consumer services whose database writes are fenced and applied exactly once."""

from ._effects import after_commit
from ._errors import LockLost, Reject, RetryAfter, Skip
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
    "Reject",
    "RetryAfter",
    "RetryReport",
    "Service",
    "Skip",
    "after_commit",
    "lock",
    "queue",
]
