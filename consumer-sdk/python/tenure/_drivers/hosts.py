"""Connects to the primary among the hosts of `DATABASE_URL`, with the current credentials."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

from .._context import run_blocking
from .._errors import describe
from .._native import Error, Settings
from .._wires import diagnose, resolve

# Shared by the hosts, unless the URL has a `connect_timeout` for each.
CONNECT_SECONDS = 5
# libpq accepts no shorter timeout.
HOST_SECONDS_MIN = 2

PER_HOST = "host", "hostaddr", "port"
# The classes of SQLSTATE for refused credentials and for an unknown database.
REFUSALS = "28", "3D"


class Hosts:
    """libpq would try a list itself, but always from the start, where a host may be silent."""

    def __init__(
        self,
        settings: Settings,
        parameters: dict[str, str],
        log_in: Callable[[dict[str, str]], Any],
        is_async: bool,
    ) -> None:
        self._settings = settings
        self._hosts = _by_host(parameters)
        self._log_in = log_in
        self._is_async = is_async
        self._is_random = parameters.get("load_balance_hosts") == "random"
        self._first = 0

    async def connect(self) -> Any:
        """With a synchronous library, this blocks and never suspends."""
        login = await self._read_login()
        count = len(self._hosts)
        first = random.randrange(count) if self._is_random else self._first

        errors: dict[int, Exception] = {}
        for index in (*range(first, count), *range(first)):
            try:
                connection = await resolve(self._log_in(self._hosts[index] | login))
            except Exception as error:
                errors[index] = error
            else:
                self._first = index
                return connection
        raise self._failure(errors)

    def _failure(self, errors: dict[int, Exception]) -> Exception:
        """Returns a refused login, or else all errors: a standby's must not hide the primary's."""
        *others, last = errors.values()
        refusal = next(filter(_is_refusal, errors.values()), None)
        if refusal or not others:
            return refusal or last

        causes = (f"host {at + 1}: {describe(error, None)}" for at, error in sorted(errors.items()))
        failure = ConnectionError(f"no host of DATABASE_URL is usable; {'; '.join(causes)}")
        failure.__cause__ = last
        return failure

    def connect_blocking(self) -> Any:
        return run_blocking(self.connect())

    async def _read_login(self) -> dict[str, str]:
        if self._is_async and self._settings.has_database_login:
            return await asyncio.to_thread(self._settings.read_database_login)
        return self._settings.read_database_login()


def _by_host(parameters: dict[str, str]) -> list[dict[str, str]]:
    lists = {name: parameters[name].split(",") for name in PER_HOST if name in parameters}
    count = max(map(len, lists.values()), default=1)
    if len(lists.get("port", [])) == 1:
        lists["port"] *= count
    if any(len(values) != count for values in lists.values()):
        raise Error("DATABASE_URL: host, hostaddr and port must have the same number of entries")

    timeout = {"connect_timeout": str(max(HOST_SECONDS_MIN, CONNECT_SECONDS // count))}
    return [
        timeout | parameters | {name: values[index] for name, values in lists.items()}
        for index in range(count)
    ]


def _is_refusal(error: Exception) -> bool:
    diagnosis = diagnose(error, "postgres")
    return bool(diagnosis and (diagnosis.code or "").startswith(REFUSALS))
