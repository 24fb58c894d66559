"""The ORM session of one handler call, whose commit has two halves."""

from contextlib import suppress
from typing import Any

from sqlalchemy import event, inspect
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session

from .._native import Error
from .._unfenced import write_in

# As in Session.commit().
FLUSHES_MAX = 100

END_EVENTS = "after_commit", "after_rollback", "after_soft_rollback", "after_transaction_end"


class CallSession:
    """`prepare` runs when the handler returns, and `finish` after the database has committed.

    The methods block, so an `AsyncSession` runs them through `run_sync`.
    """

    def __init__(self, session: Any) -> None:
        # What the handler receives, which may be an `AsyncSession`.
        self.argument = session
        self._session: Session = getattr(session, "sync_session", session)
        self._is_prepared = False
        self._has_flushed_again = False
        # Since the handler's last commit(). Only known for a global session.
        self._statements: list[str] = []
        self._has_discarded_writes = False

        self._connection: Any = self._session.bind
        # Whether the handler's commit() was the last use, after which a plain session reconnects.
        self._is_released = False
        # The connection's options before the session added its own, and when the call ended.
        self._replaced_options: object = None
        self._final_options: object = None

    @property
    def awaits_outcome(self) -> bool:
        return any(getattr(self._session.dispatch, name) for name in END_EVENTS)

    def join(self) -> None:
        """Begins as `sessionmaker.begin()` does, so the session connects at its first use.

        `prepare` notices a rollback() because that replaces the root transaction.
        """
        self._root = self._session.get_transaction() or self._session.begin()
        # Statements, flushes and savepoints all get their connection from the root.
        vars(self._root).update(_connection_for_bind=self._connect)
        vars(self._session).update(commit=self._commit_in_handler, begin=self._begin_in_handler)

    def allow_close(self) -> None:
        """Code that was written for a global session ends with close() or remove() by habit."""
        vars(self._session).update(close=self._close_in_handler)

    def note_statement(self, statement: str) -> None:
        self._statements.append(statement)

    def prepare(self) -> None:
        session = self._session
        if self._has_discarded_writes:
            raise Error(
                "the handler ended its global session with uncommitted writes, by close(), "
                "remove() or the end of an application context: call commit() before that, "
                "or raise tenure.Skip to discard them"
            )
        if session.get_transaction() is not self._root:
            raise Error(
                "a handler must not end its transaction with rollback(), and its session is "
                "permanently closed by close() or `with tx`: use begin_nested() to undo writes"
            )

        if not self._is_prepared or self._has_flushed_again or self.has_changes():
            self._flush_as_commit()
        if session.dispatch.after_commit:
            self._load_expired()
        self._final_options = self._connection._execution_options

    def flush_after_call(self) -> None:
        """Other calls have used the connection since, and may have chosen another schema."""
        self._connection._execution_options = self._final_options
        self._flush()

    def _flush(self) -> None:
        for _ in range(FLUSHES_MAX):
            if not self.has_changes():
                return
            self._session.flush()
        raise Error(f"the session has changes after {FLUSHES_MAX} flushes: check its listeners")

    def has_changes(self) -> bool:
        return bool(self._session.new or self._session.dirty or self._session.deleted)

    def finish(self) -> None:
        # Objects stay readable after the session is closed.
        self._session.expire_on_commit = False
        # These listeners have run in `prepare`.
        self._session.dispatch.before_commit = _ignore  # type: ignore[attr-defined]
        try:
            self._root.commit()
        finally:
            self._close()

    def roll_back(self, is_first: bool) -> None:
        """Only the first session may roll back the transaction that all of them have joined."""
        session = self._session
        try:
            if is_first:
                session.rollback()
            elif session.is_active and (root := session.get_transaction()):
                session.dispatch.after_rollback(session)
                session.dispatch.after_soft_rollback(session, root)
        finally:
            self._close()

    def _close(self) -> None:
        type(self._session).close(self._session)

    def _connect(self, bind: Any, execution_options: Any) -> Any:
        root = self._root
        # For its engine, the session would open a second connection, which is not fenced.
        if bind in (self._connection, self._connection.engine):
            bind = self._connection
            if self._is_released:
                self._disconnect()
            if execution_options and bind not in root._connections:
                self._replaced_options = bind._execution_options
        return type(root)._connection_for_bind(root, bind, execution_options)

    def _disconnect(self) -> None:
        """Makes the session apply new options and fire `after_begin` again."""
        self._is_released = False
        for key in self._connection, self._connection.engine:
            self._root._connections.pop(key, None)

        if self._replaced_options is not None:
            self._connection._execution_options = self._replaced_options
            self._replaced_options = None

    def _close_in_handler(self) -> None:
        # An error here would replace the exception that a `finally` block is passing on.
        self._has_discarded_writes |= self.has_changes() or any(map(write_in, self._statements))

    def _begin_in_handler(self, nested: bool = False) -> object:
        session = self._session
        if not nested:
            return Block(session)

        dispatch: Any = session.dispatch
        if not isinstance(dispatch.after_commit, AfterCommit):
            dispatch.after_commit = AfterCommit(dispatch.after_commit.for_modify(dispatch))
        return type(session).begin(session, nested=True)

    def _commit_in_handler(self) -> None:
        if not self._is_prepared:
            event.listen(self._session, "after_flush", self._note_flush)

        self._flush_as_commit()
        self._is_released = True
        if self._session.expire_on_commit:
            self._session.expire_all()

    def _flush_as_commit(self) -> None:
        session = self._session
        if self._is_prepared and session.dispatch.before_commit and session.dispatch.after_commit:
            raise Error(
                "before_commit would run twice without after_commit in between: "
                "replace the handler's commit() with flush()"
            )

        while savepoint := session.get_nested_transaction():
            savepoint.commit()
        session.dispatch.before_commit(session)
        self._flush()
        self._is_prepared, self._has_flushed_again = True, False
        self._statements.clear()

    def _load_expired(self) -> None:
        """An `after_commit` listener cannot load what the handler's commit() has expired."""
        # The objects are in the schema that the last connection had chosen.
        self._is_released = False
        for instance in list(self._session):
            if inspect(instance, raiseerr=True).expired:
                # A statement may have deleted the row.
                with suppress(InvalidRequestError):
                    self._session.refresh(instance)

    def _note_flush(self, *_: object) -> None:
        self._has_flushed_again = True


class Block:
    """The result of a handler's `tx.begin()`, which ends with the session's commit or rollback."""

    def __init__(self, session: Session) -> None:
        self.commit, self.rollback = session.commit, session.rollback

    def __enter__(self) -> "Block":
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type:
            self.rollback()
        else:
            self.commit()


class AfterCommit:
    """A session's `after_commit` listeners, which SQLAlchemy would also call for each savepoint."""

    def __init__(self, listeners: Any) -> None:
        self._listeners = listeners

    def __call__(self, session: Session) -> None:
        # They may clear the state of a `before_commit` listener, which would repeat its writes.
        if not session.in_nested_transaction() or session.dispatch.before_commit:
            self._listeners(session)

    def __bool__(self) -> bool:
        return bool(self._listeners)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._listeners, name)


def _ignore(_session: Any) -> None:
    pass
