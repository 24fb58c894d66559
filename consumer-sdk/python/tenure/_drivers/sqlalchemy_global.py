"""Global sessions: `scoped_session`, `async_scoped_session` and Flask-SQLAlchemy's."""

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from .._native import Error
from .._wires import resolve


class GlobalSession:
    """A scoped session, and the Flask application in whose context it works."""

    def __init__(self, scoped: Any, app: Any = None) -> None:
        if not hasattr(scoped.session_factory, "kw"):
            raise TypeError("create the scoped session of database= from a sessionmaker")
        if not isinstance(scoped.registry, Registry):
            scoped.registry = Registry(scoped.registry)

        self.sessions = scoped.session_factory
        self._scoped = scoped
        self._registry: Registry = scoped.registry
        self._app = app

        options = self.sessions.kw
        with self.app_context():
            self.engine = options["db"].engines.get(None) if app else options.get("bind")

    @property
    def unfenced(self) -> Any:
        """The session that the application has opened in the current scope, if any."""
        # A scope function fails outside of its request, task or application context.
        with suppress(RuntimeError, LookupError):
            return self._registry.own() if self._registry.own.has() else None
        return None

    def app_context(self) -> AbstractContextManager[object]:
        return self._app.app_context() if self._app else nullcontext()

    @contextmanager
    def replaced_by(self, session: object) -> Iterator[None]:
        """Tasks that begin in the block keep `session`, so they cannot write past its end."""
        with self.app_context():
            token = self._registry.fenced.set(session)
            try:
                yield
            finally:
                self._registry.fenced.reset(token)

    def after_fork(self) -> None:
        """Gives a forked child an ordinary session in place of the handler's."""
        self._registry.fenced.set(None)

    async def remove(self) -> None:
        """Returns the connection of a session that a step or a callback has used."""
        if self.unfenced is not None:
            await resolve(self._scoped.remove())

    def keep_bind(self, session: Any) -> None:
        """Flask-SQLAlchemy's sessions ignore their `bind`."""
        if self._app and selects_flask_binds(type(session)):
            session.get_bind = partial(self._get_bind, session)

    def _get_bind(self, session: Any, mapper: Any = None, clause: Any = None, **more: Any) -> Any:
        found = type(session).get_bind(session, mapper, clause, **more)
        if found is self.engine or found is session.bind:
            return session.bind

        # A flush passes no clause.
        if clause is None or clause.is_dml:
            raise Error(
                "the handler writes to a database of SQLALCHEMY_BINDS, but only the default one "
                "is fenced: use a `before` step or tenure.after_commit()"
            )
        return found


class Registry:
    """Replaces a scoped session's registry. Outside of handlers, it defers to the original one."""

    def __init__(self, own: Any) -> None:
        self.own = own
        self.fenced: ContextVar[object] = ContextVar("tenure_session", default=None)

    def __call__(self) -> object:
        session = self.fenced.get()
        return self.own() if session is None else session

    def has(self) -> bool:
        return self.fenced.get() is not None or bool(self.own.has())

    def set(self, session: object) -> None:
        if self.fenced.get() is not None:
            raise Error("a handler cannot replace its global session, which is the fenced one")
        self.own.set(session)

    def clear(self) -> None:
        if self.fenced.get() is None:
            self.own.clear()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.own, name)


def global_session(database: Any) -> GlobalSession | None:
    """Accepts a scoped session, Flask-SQLAlchemy's extension or its application."""
    if _is_instance(database, "flask", "Flask"):
        if "sqlalchemy" not in database.extensions:
            raise TypeError("the application of database= has no database: call db.init_app(app)")
        return GlobalSession(database.extensions["sqlalchemy"].session, database)

    if _is_instance(database, "flask_sqlalchemy", "SQLAlchemy"):
        database = database.session
    if not hasattr(database, "session_factory"):
        return None

    extension = getattr(database.session_factory, "kw", {}).get("db")
    is_flask = _is_instance(extension, "flask_sqlalchemy", "SQLAlchemy")
    return GlobalSession(database, _app_of(extension) if is_flask else None)


def selects_flask_binds(kind: Any) -> bool:
    return bool(kind.get_bind.__module__ == "flask_sqlalchemy.session")


def _app_of(extension: Any) -> Any:
    flask = sys.modules["flask"]
    if flask.has_app_context():
        return flask.current_app._get_current_object()

    apps = list(extension._app_engines)
    if len(apps) != 1:
        raise TypeError(
            f"the Flask-SQLAlchemy of database= has {len(apps)} applications: "
            "run the service inside `with app.app_context()`, or pass the application instead"
        )
    return apps[0]


def _is_instance(value: object, module: str, name: str) -> bool:
    """Imports nothing."""
    return isinstance(value, getattr(sys.modules.get(module), name, ()))
