"""What the libraries on libpq have in common."""

import os
import re
import socket
import threading
from contextlib import suppress
from typing import Any

from .. import _fork
from .._errors import Diagnosis
from . import CONNECTION_FAILURE, Wire

# libpq reports no SQLSTATE for a refused login.
LOGIN_ERRORS = {
    "authentication failed|no password supplied": "28P01",
    'pg_hba.conf|role ".*" does not exist|certificate': "28000",
    'database ".*" does not exist': "3D000",
}


class LibpqWire(Wire):
    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        self._socket_lock = threading.Lock()
        # A duplicate, because libpq may close its descriptor at any time.
        self._descriptor = None if raw.closed else os.dup(raw.fileno())

    @property
    def is_closed(self) -> bool:
        return bool(self.raw.closed)

    @property
    def process_id(self) -> int:
        return int(self.raw.info.backend_pid)

    def interrupt(self) -> None:
        with self._socket_lock, suppress(OSError):
            if self._descriptor is None:
                return

            self.is_interrupted = True
            endpoint = socket.socket(fileno=self._descriptor)
            try:
                endpoint.shutdown(socket.SHUT_RDWR)
            finally:
                endpoint.detach()

    def detach(self) -> None:
        with self._socket_lock:
            descriptor, self._descriptor = self._descriptor, None
            if descriptor is not None:
                os.close(descriptor)

    def after_fork(self) -> None:
        super().after_fork()
        disconnect(self.raw)
        if self._descriptor is not None:
            _fork.disconnect(self._descriptor)


def disconnect(connection: Any) -> None:
    """Makes an inherited connection unusable in a forked child."""
    if not connection.closed:
        _fork.disconnect(connection.fileno())


def connection_failure(error: BaseException) -> Diagnosis:
    codes = (code for text, code in LOGIN_ERRORS.items() if re.search(text, str(error)))
    return Diagnosis(next(codes, CONNECTION_FAILURE))
