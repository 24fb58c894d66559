"""Named locks."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from . import _settings
from ._errors import LockLost
from ._log import forward_log
from ._native import Error, Host, Lock
from ._settings import Setting

POLL_SECONDS = 0.02


@dataclass(frozen=True)
class Lease:
    """A lock that has been acquired."""

    name: str
    """The name of the lock."""
    resource: str
    """The name of its fence."""
    epoch: int
    """The fencing token, which is higher than that of every earlier holder."""
    holder: str
    """This process's member ID."""
    _lock: Lock = field(repr=False)
    _host: Host = field(repr=False)

    @property
    def held(self) -> bool:
        """False once the lock has been released or revoked, or its lease has expired."""
        return self._host.is_running() and self._lock.is_held()

    def check(self) -> None:
        """Raises `LockLost` unless the lock is held."""
        if not self.held:
            raise LockLost(f"lock {self.name} is no longer held at epoch {self.epoch}")

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` seconds, and returns True as soon as the lock is not held."""
        return _wait_until(lambda: not self.held, timeout)


@contextmanager
def lock(
    name: str, *, group: str = "locks", timeout: float | None = None, **settings: Setting
) -> Iterator[Lease]:
    """Holds a lock during the block. Settings are those of `Service.from_env`.

    Raises TimeoutError after waiting for `timeout` seconds, and `LockLost` at the end of a block
    during which the lease expired.

    The command `tenure lock` uses the same locks.
    """
    if timeout is not None and not timeout > 0:
        raise ValueError("timeout must be positive, because it includes the time to connect")

    state = Lock()
    with forward_log():
        host = state.acquire(_settings.parse(group, _settings.over_environment(settings)), name)
        try:
            lease = _wait_for_lease(name, state, host, timeout)
            yield lease
            if not state.is_live():
                lease.check()
        finally:
            if not host.is_inherited():
                host.stop()
                _wait_until(lambda: not host.is_running(), None)


def _wait_for_lease(name: str, state: Lock, host: Host, timeout: float | None) -> Lease:
    if not _wait_until(lambda: state.grant() is not None or not host.is_running(), timeout):
        raise TimeoutError(f"lock {name} was not granted within {timeout} s")
    if grant := state.grant():
        return Lease(name, *grant, state, host)

    host.result()
    raise Error(f"the membership ended before lock {name} was granted")


def _wait_until(condition: Callable[[], bool], timeout: float | None) -> bool:
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True
