"""django-tenants, whose connection keeps a tenant and caches the `search_path` that it has set."""

from contextlib import suppress
from functools import partial
from typing import Any

from .base import Callback

# The tenant, and whether the public schema follows its own.
Choice = tuple[Any, bool]


class Tenancy:
    """Makes the tenant that a handler sets apply to its own call and commit callbacks only."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self._initial = self._of_call = self._current()

        # Django's cursor would set the path first.
        with database.connection.cursor() as cursor:
            cursor.execute("SHOW search_path")
            [self._initial_path] = cursor.fetchone()

    @staticmethod
    def applies_to(database: object) -> bool:
        return hasattr(database, "search_path_set_schemas")

    def forget_path(self) -> None:
        """Makes the next cursor set the path, even with `TENANT_LIMIT_SET_CALLS`."""
        self._database.search_path_set_schemas = None

    def start_call(self) -> None:
        self._choose(self._initial)

    def after_handler(self) -> None:
        self._of_call = self._current()

    def bind(self, callback: Callback) -> Callback:
        """Makes `callback` run with the tenant that the last handler had when it returned."""
        return partial(self._call_back, self._of_call, callback)

    async def _call_back(self, choice: Choice, callback: Callback) -> None:
        self._choose(choice)
        try:
            await callback()
        finally:
            self._restore_path()

    def _restore_path(self) -> None:
        """The path of a callback outlives it, and may lack the schema of the fence."""
        database = self._database
        self.forget_path()
        if database.connection is None:
            return

        # The next transaction replaces a connection that has failed.
        with suppress(database.Database.Error), database.connection.cursor() as cursor:
            cursor.execute("SELECT set_config('search_path', %s, false)", [self._initial_path])

    def _current(self) -> Choice:
        return self._database.tenant, self._database.include_public_schema

    def _choose(self, choice: Choice) -> None:
        # Each change empties the process's cache of content types.
        if self._database.tenant is not choice[0] or self._current()[1] != choice[1]:
            self._database.set_tenant(*choice)
