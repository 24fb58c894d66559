"""Describes and runs a service."""

import asyncio
import logging
import math
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from . import _drivers, _effects, _native, _publish, _settings
from ._custom_decoder import Decoder
from ._dispatcher import Dispatcher
from ._errors import summarize
from ._green_threads import refuse_green_threads
from ._lane import Program
from ._letters import DeadLetter, RetryReport
from ._log import forward_log, log, logger
from ._middleware import Middleware
from ._native import Error, Host, Message, Plan
from ._publish import Headers, Key
from ._route import Route
from ._selection import Selection, When
from ._settings import Setting
from ._signals import on_termination
from ._step import has_running_loop

if TYPE_CHECKING:
    from ._typing import BatchDecorator, Decorator, Result, Value

STARTUP_POLL_SECONDS = 0.02
# How long `in_background` waits for the startup checks.
STARTUP_GRACE_SECONDS = 5.0
FAILURE_LOG_SECONDS = 60.0

Handler = TypeVar("Handler", bound=Callable[..., object])
Wrapper = TypeVar("Wrapper", bound=Middleware)
Before = Callable[[Message[Any]], object]
T = TypeVar("T")


class Service:
    """A member of `group` that runs handlers in fenced transactions.

    A setting is named like its environment variable, in lower case and without `TENURE_`.
    `database` replaces `database_url` with a psycopg or asyncpg pool, a SQLAlchemy engine or
    sessionmaker, or the alias of a Django database.

    A setting's value is text, a number, a Boolean, a path, a `timedelta`, a list, or `None` for the
    default. `labels` and `kafka_config` take a mapping; functions such as `oauth_cb` are refused.

    A suffix such as `+asyncpg` in the scheme of `database_url` is dropped. SQLAlchemy then uses
    psycopg if that is installed, and otherwise psycopg2 or asyncpg. psycopg also accepts libpq's
    other parameters and `key=value` strings. asyncpg refuses `hostaddr` and
    `channel_binding=require`.

    `database` also takes a scoped session, or Flask-SQLAlchemy's `db`, `db.session` or application.
    A service uses at most half of your pool, and between 2 and 16 connections, unless
    `connections_max` is set. It keeps one of them for its own statements. The transaction has the
    isolation level of your pool, engine or Django settings, and a serialization failure is retried.
    `AUTOCOMMIT` on a pool or an engine is overridden. The fence begins the transaction before the
    handler, so `SET TRANSACTION ISOLATION LEVEL` with another level fails the attempt.

    `async with service` runs it in the background during the block, which begins after the startup
    checks. A later error becomes `failure`, and is raised at the end of the block. Of several
    processes, one at a time serves `http_listen`.
    """

    def __init__(self, group: str, *, database: object = None, **settings: Setting) -> None:
        _settings.parse(group, settings)
        self._group = group
        self._database = database
        self._settings = settings
        self._routes: list[Route] = []
        self._outputs: list[str] = []
        self._schema: list[str] = []
        self._middleware: list[Middleware] = []

        self._running_in: int | None = None
        self._host: Host | None = None
        self._is_stopping = False
        self._task: asyncio.Task[None] | None = None
        self._failure: Exception | None = None
        self._reminder: asyncio.TimerHandle | None = None

    @classmethod
    def from_env(cls, group: str, *, database: object = None, **settings: Setting) -> Self:
        """Reads the settings from the environment. Keyword arguments take precedence."""
        return cls(group, database=database, **_settings.over_environment(settings))

    def schema(self, script: str) -> None:
        """Adds SQL that runs at every start, as a convenience for first tables.

        It has about 10 seconds, so later changes belong in a migration.
        """
        self._schema.append(script)

    @overload
    def on(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: None = None,
        when_header: When | None = None,
        when_field: When | None = None,
        share_transactions: bool | None = None,
        parallel_keys: int | None = None,
    ) -> Callable[[Handler], Handler]: ...

    @overload
    def on(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: "Callable[[Message[Value]], Awaitable[Result]]",
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
        share_transactions: bool | None = None,
        parallel_keys: int | None = None,
    ) -> "Decorator[Value, Result]": ...

    @overload
    def on(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: "Callable[[Message[Value]], Result]",
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
        share_transactions: bool | None = None,
        parallel_keys: int | None = None,
    ) -> "Decorator[Value, Result]": ...

    @overload
    def on(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: "Callable[[Message[Value]], Result] | None",
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
        share_transactions: bool | None = None,
        parallel_keys: int | None = None,
    ) -> "Decorator[Value, Result | None]": ...

    def on(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: Before | None = None,
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
        share_transactions: bool | None = None,
        parallel_keys: int | None = None,
    ) -> Any:
        """Registers `handler(message, tx)`, which is called in order within a partition.

        A `topic` that begins with `^` is a regular expression. `decoder` replaces JSON: it is a
        function of `(payload)` or `(payload, record)`, or a deserializer of confluent-kafka.

        With `parallel_keys`, that many calls run at once in this process, in order for each key.
        A record that fails, pauses or is slow then holds up only its key.

        `before` runs outside the transaction, for up to `concurrency` messages at once, 16 by
        default, and in order for each key; its result becomes `Message.before`.

        `when_header` and `when_field` map a header or a JSON field to a value or a list of values.
        The first handler of a topic whose conditions hold gets a record, and the rest are skipped.
        A tombstone has no fields, so `Message[T | None]` with `when_field` needs a further handler.

        Each message has its own transaction until the handler first calls `queue`. With
        `share_transactions`, messages share one from the start, or never.

        ## Parallel keys

        `parallel_keys` is 1 to 10,000, and the same for all handlers of a topic, which share that
        limit. Records without a key are independent of each other. Each call has its own thread, or
        its own task if the handler is async, and its own transaction, so keys that share a row must
        lock it. The start fails with SQLite, with `share_transactions=True`, and above the
        isolation level `READ COMMITTED`.

        ## Decoders

        A decoder gets `None` for a tombstone, and its `record` is a `Message` without a value. For
        a decorated decoder, the wrapper's parameters decide. A decoder runs before the transaction,
        in one of several threads, or in the event loop if it is async.

        A deserializer of confluent-kafka, async or not, gets the topic and the headers as its
        `SerializationContext`. The handler receives its result, so use `from_dict` to build your
        own type. A record becomes a dead letter if its bytes do not fit the schema, the registry
        has not known the schema's ID for a minute, a data quality rule fails, or `from_dict` raises
        `ValueError`. Any other failure of the registry, a schema or a rule pauses the partition.

        confluent-kafka parses any record as the class of a `ProtobufDeserializer`, so Tenure
        compares their types. With `schema_registry_client=`, the writer's schema names the record's
        type, whatever the order of its messages. A type with another name makes a dead letter,
        unless it seems renamed: it shares field numbers with the class, each has the same name in
        both, and neither the writer's schema nor the class's imported modules define both types.

        Without a registry, a record has only the index of its message in the writer's file, which
        Tenure looks up in the file of the class. If that is another message, the record becomes a
        dead letter, unless the class knows more of its fields than that message does. So pass the
        client if the files can differ in order, or if a topic has messages of several files. With a
        version of confluent-kafka that lacks the setting `schema.id.deserializer`, Tenure logs a
        warning and compares nothing. To decode every record as the class, call the deserializer
        from a function of your own.

        ## Attempts

        A step may be async, and `concurrency` is 1 to 10,000. The handler does not see a step's
        changes to `message.value`.

        Each attempt gets an unused `message.value` and `message.before`. The result of a step, and
        that of a decoder's call that took a millisecond or more, is copied with `pickle`. Without
        such a copy, the decoder or the step runs again, inside the transaction. Each call starts
        with the context variables that were set when the service started. On PostgreSQL, `tx`
        raises an error in a task or thread that uses it after the call.

        An async handler is cancelled at its deadline, and when its partition is lost. In a shared
        transaction, an `on` handler is also cancelled after 2 s, or when another transaction of its
        topic meets a deadlock. A thread only loses its connection and is replaced, up to twice the
        usual number of threads. When all of them hang, the service raises an error. A call that
        blocks the event loop or holds the GIL beyond the deadline cannot be cancelled, so `run`
        then ends the process.
        """
        if not isinstance(share_transactions, bool | None):
            raise TypeError(f"share_transactions must be True or False, not {share_transactions!r}")

        selection = Selection.parse(topic, when_header, when_field)
        return self._register(
            selection, False, share_transactions, decoder, before, concurrency, parallel_keys
        )

    @overload
    def on_batch(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: None = None,
        when_header: When | None = None,
        when_field: When | None = None,
    ) -> Callable[[Handler], Handler]: ...

    @overload
    def on_batch(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: "Callable[[Message[Value]], Awaitable[Result]]",
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
    ) -> "BatchDecorator[Value, Result]": ...

    @overload
    def on_batch(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: "Callable[[Message[Value]], Result]",
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
    ) -> "BatchDecorator[Value, Result]": ...

    @overload
    def on_batch(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: "Callable[[Message[Value]], Result] | None",
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
    ) -> "BatchDecorator[Value, Result | None]": ...

    def on_batch(
        self,
        topic: str,
        *,
        decoder: Decoder | None = None,
        before: Before | None = None,
        concurrency: int | None = None,
        when_header: When | None = None,
        when_field: When | None = None,
        parallel_keys: int | None = None,
    ) -> Any:
        """Like `on`, for `handler(messages, tx)`.

        A batch may span several keys and partitions, so the start fails with `parallel_keys`.
        """
        selection = Selection.parse(topic, when_header, when_field)
        return self._register(selection, True, None, decoder, before, concurrency, parallel_keys)

    def publishes(self, *topics: str) -> None:
        """Allows publishing to `topics`, and makes this service relay them. PostgreSQL only."""
        self._require_stopped()
        if not topics or not all(isinstance(topic, str) for topic in topics):
            raise TypeError('name the topics, as in service.publishes("invoices")')
        self._outputs += topics

    def publish(
        self, tx: object, topic: str, key: Key, value: object, *, headers: Headers | None = None
    ) -> None:
        """Publishes a record if `tx` commits: a handler's transaction, or any other connection.

        A value of bytes is sent unchanged, `None` as a tombstone, and the rest as JSON. One that
        JSON would change raises `ValueError`. A record that the topic cannot take raises the
        driver's error, and aborts the transaction.

        `key` is text, bytes, `None`, or an integer or a UUID, whose text is sent. `headers` is a
        mapping or a list of pairs. A SQLAlchemy session is flushed first.

        These types are converted:

        - `Decimal`, `UUID`, a path, an IP address, and UTF-8 bytes inside a value become strings.
        - `datetime`, `date` and `time` follow RFC 3339, with any offset but no name of a zone.
        - `timedelta` follows ISO 8601, in which a year has 365 days.
        - An enum becomes its value, and a tuple, a set or a generator becomes an array.

        These raise `ValueError` or `TypeError`:

        - A row with columns that are not loaded, such as a SQLModel object after `commit()`.
        - A type that pydantic 2 does not serialize, such as an attrs class; convert it to a `dict`.
        - A `SecretStr` without a serializer, which would be sent as its mask.
        - A subclass in a field that is declared as its base class, without `SerializeAsAny`.
        - A lone surrogate, or a UTC offset with seconds.
        - An iterator in a model or a dataclass, if an item contains `null` or a mask.
        """
        _publish.run(tx, self._publish_sql(topic, key, value, headers))

    def publish_async(
        self, tx: object, topic: str, key: Key, value: object, *, headers: Headers | None = None
    ) -> Coroutine[Any, Any, None]:
        """Like `publish`, for an async transaction. Await the result.

        A handler that returns without awaiting it fails.
        """
        publication = _publish.run_async(tx, self._publish_sql(topic, key, value, headers))
        if effects := _effects.current.get():
            effects.publications.append(publication)
        return publication

    def middleware(self, wrap: Wrapper) -> Wrapper:
        """Enters `wrap(invocation)` around each call of a handler or a `before` step.

        The first one that is registered is the outermost.

        `wrap` returns a context manager, which can replace an exception but not suppress it. An
        async one requires async handlers and steps.
        """
        self._require_stopped()
        if not callable(wrap):
            raise TypeError("middleware is a function that returns a context manager")

        self._middleware.append(wrap)
        return wrap

    def run(self) -> None:
        """Runs until SIGTERM, SIGINT or `stop`. Logs to standard error unless logging is set up.

        Raises `Error` if a startup check fails. Handler errors and later outages are retried.
        """
        self._require_stopped()
        if not logger.hasHandlers():
            logging.basicConfig(format="%(asctime)s %(levelname)s %(name)s: %(message)s")
            logger.setLevel(logger.level or logging.INFO)

        with on_termination(self.stop):
            block_on(self.run_async())

    async def run_async(self) -> None:
        """Runs in the current event loop until it is cancelled or stopped. Handles no signals."""
        self._begin()
        await self._serve(shares_address=False, waits_for_servers=False)

    async def __aenter__(self) -> Self:
        """Starts the service in the background. Returns after the startup checks, or raises."""
        await self._launch(waits_for_servers=False)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Commits what is in progress and leaves. Raises the error that has ended the service."""
        task, self._task = self._task, None
        if task is None or task.cancelled():
            return

        if not task.done():
            self.stop()
        try:
            await task
        finally:
            self._cancel_reminder()

    @asynccontextmanager
    async def in_background(self) -> AsyncIterator[Self]:
        """Like `async with service`, but the block also begins while a server is unreachable.

        It begins after the startup checks, or after 5 seconds; until then, a wrong setting raises
        `Error`. The service then keeps waiting for servers, logins, privileges and output topics,
        and is not `ready`. It starts without a missing input topic, and later reads that from its
        first record. An error that waiting cannot cure becomes `failure`.
        """
        await self._launch(waits_for_servers=True)
        try:
            yield self
        finally:
            await self.__aexit__()

    @property
    def ready(self) -> bool:
        """Whether the service has joined its group and has a live lease, as `/ready` reports."""
        host = self._host
        return host is not None and not host.is_inherited() and host.is_ready()

    @property
    def rollout_halt(self) -> str | None:
        """Why a rollout should halt at this process, as `/ready?work` reports, or `None`."""
        host = self._host
        return None if host is None or host.is_inherited() else host.rollout_halt()

    @property
    def failure(self) -> Exception | None:
        """The error that has ended the service. A liveness check must fail unless it is `None`."""
        return self._failure

    def metrics(self) -> str:
        """Returns the metrics of all services in this process, in Prometheus' text format."""
        return _native.metrics()

    def stop(self) -> None:
        """Requests that the service commit what is in progress and leave. Thread-safe."""
        self._is_stopping = True
        if host := self._host:
            host.stop()

    def dead_letters(self, limit: int = 100) -> list[DeadLetter]:
        """Returns dead letters by topic, partition and offset. Needs only the database."""
        return block_on(self.dead_letters_async(limit))

    def retry_dead_letter(self, id: str) -> None:
        """Handles a dead letter and deletes it in the same transaction, or raises `Error`."""
        block_on(self.retry_dead_letter_async(id))

    def retry_dead_letters(self) -> RetryReport:
        """Retries every dead letter once."""
        return block_on(self.retry_dead_letters_async())

    async def dead_letters_async(self, limit: int = 100) -> list[DeadLetter]:
        """Like `dead_letters`, in the current event loop."""
        letters = await self._perform(lambda plan: plan.list_letters(limit))
        return [DeadLetter(*fields) for fields in letters]

    async def retry_dead_letter_async(self, id: str) -> None:
        """Like `retry_dead_letter`, in the current event loop."""
        await self._perform(lambda plan: plan.retry_letter(id))

    async def retry_dead_letters_async(self) -> RetryReport:
        """Like `retry_dead_letters`, in the current event loop."""
        handled, failed = await self._perform(Plan.retry_letters)
        return RetryReport(handled, dict(failed))

    def _publish_sql(self, topic: str, key: Key, value: object, headers: Headers | None) -> str:
        if topic not in self._outputs:
            raise Error(
                f"the service does not publish to topic {topic}: declare it with `publishes`"
            )
        return _publish.statement(self._group, topic, key, value, headers)

    def _register(
        self,
        selection: Selection,
        takes_batches: bool,
        shares: bool | None,
        decoder: Decoder | None,
        before: Before | None,
        concurrency: int | None,
        parallel_keys: int | None,
    ) -> Callable[[Handler], Handler]:
        def register(handler: Handler) -> Handler:
            route = Route(
                selection,
                handler,
                takes_batches,
                shares,
                decoder,
                before,
                concurrency,
                parallel_keys,
            )
            self._add(route)
            return handler

        return register

    def _add(self, route: Route) -> None:
        self._require_stopped()
        _drivers.validate(route)
        for other in self._routes:
            if other.selection.covers(route.selection):
                raise ValueError(
                    f"topic {route.selection.topic} has two handlers for the same records: call "
                    "both from one, or select other records with when_header or when_field"
                )
            if other.transaction_type is not route.transaction_type:
                names = f"{other.handler.name} and {route.handler.name}"
                raise TypeError(f"{names} must take the same type of transaction")
        self._routes.append(route)

    def _require_stopped(self) -> None:
        if self._running_in == os.getpid():
            raise Error("the service is already running")
        if self._running_in is not None:
            raise Error("a running service cannot be used after fork(): fork before it starts")

    def _begin(self) -> None:
        self._require_stopped()
        self._running_in = os.getpid()
        self._failure = None
        self._cancel_reminder()

    async def _launch(self, waits_for_servers: bool) -> None:
        self._begin()
        serving = self._serve(shares_address=True, waits_for_servers=waits_for_servers)
        task = self._task = asyncio.create_task(serving, name="tenure")
        deadline = time.monotonic() + (STARTUP_GRACE_SECONDS if waits_for_servers else math.inf)

        try:
            while not task.done() and time.monotonic() < deadline:
                if self._host and self._host.has_started():
                    break
                await asyncio.wait([task], timeout=STARTUP_POLL_SECONDS)
        except BaseException:
            await self.__aexit__()
            raise

        if task.done():
            self._cancel_reminder()
            task.result()

    async def _serve(self, shares_address: bool, waits_for_servers: bool) -> None:
        try:
            await self._perform(partial(self._start, shares_address, waits_for_servers))
        except Exception as error:
            self._failure = error
            self._log_failure(error, None if isinstance(error, Error) else error)
            raise
        finally:
            self._running_in, self._host, self._is_stopping = None, None, False

    def _log_failure(self, error: Exception, details: Exception | None = None) -> None:
        """Repeats the entry, because the application may never await the task."""
        text = f"the service has stopped: {summarize(error)}"
        log(logging.ERROR, text, {"group": self._group}, details)

        loop = asyncio.get_running_loop()
        self._reminder = loop.call_later(FAILURE_LOG_SECONDS, self._log_failure, error)

    def _cancel_reminder(self) -> None:
        if self._reminder:
            self._reminder.cancel()

    def _start(self, shares_address: bool, waits_for_servers: bool, plan: Plan) -> Host:
        self._host = plan.run(shares_address, waits_for_servers)
        if self._is_stopping:
            self._host.stop()
        return self._host

    async def _perform(
        self,
        start: Callable[[Plan], Host],
        database: object = None,
        routes: Sequence[Route] | None = None,
    ) -> Any:
        """Runs a task. A drill replaces the service's `database`, by a URL too, and its routes."""
        routes = routes or self._routes
        if not routes:
            raise Error("the service has no handler: add one with `on`")
        if any(route.needs_threads for route in routes):
            refuse_green_threads()

        first = routes[0]
        keywords, pool = self._settings, self._database if database is None else database
        if isinstance(pool, str) and _drivers.package_of(first) != "django":
            keywords, pool = keywords | {"database_url": pool}, None
        settings = _settings.parse(self._group, keywords)
        driver = _drivers.select(first, pool, self._database, settings)
        if driver.pool_size is not None:
            settings = _settings.parse_for_pool(self._group, keywords, driver.pool_size)

        plan = Plan(settings, driver.store, self._schema)
        for route in routes:
            plan.add_topic(*route.selection, route.takes_batches, route.shares, route.concurrency)
            if route.parallel_keys:
                plan.set_parallel_keys(route.parallel_keys)
            if route.accepts_tombstones:
                plan.accept_tombstones()
            # It may be async while the handler is not, or the reverse.
            if route.decoder:
                plan.decode_separately()
        for topic in self._outputs:
            plan.add_output(topic)

        tracing = _tracing()
        middleware = list(self._middleware)
        program = Program(self._group, routes, lambda: [*tracing(), *middleware], driver)
        try:
            with forward_log():
                # Parsing warns of ignored Kafka properties, and so far nothing was logged.
                _settings.parse(self._group, keywords)
                return await Dispatcher(start(plan), program).run()
        finally:
            await driver.close()


def _tracing() -> Callable[[], list[Middleware]]:
    try:
        from ._tracing import middleware
    except ImportError:
        return list
    return middleware


def block_on(work: Coroutine[Any, Any, T]) -> T:
    if has_running_loop():
        work.close()
        raise Error("an event loop is running: await the method that ends in `_async` instead")
    return asyncio.run(work)
