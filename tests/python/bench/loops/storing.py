"""The programs with a database. The service and the loop of a driver share its `bill`."""

import asyncio
import json
import os
import sqlite3
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

from harness import BATCH_RECORDS, BATCH_SECONDS, POLL_SECONDS, Job, consumer, count

UPSERT = (
    "INSERT INTO balances VALUES (%s, 1, %s, %s) ON CONFLICT (account) DO UPDATE SET "
    "orders = balances.orders + 1, cents = balances.cents + excluded.cents, sent = excluded.sent"
)
STORE_OFFSET = "UPDATE offsets SET next_offset = %s WHERE partition_index = %s"
COPY = "COPY bills (account, cents) FROM STDIN"
# As durable as the service's connection.
SQLITE_PRAGMAS = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL"
STEP_COUNT = 12

Order = dict[str, Any]
# The next offset and the partition.
Position = tuple[int, int]


def run(job: Job) -> None:
    match job.driver:
        case "Postgres" if job.interface == "AsyncService":
            with_async_psycopg(job)
        case "Postgres" if job.calls == "Single":
            with_psycopg(job)
        case "Postgres" if job.program == "Tenure":
            serve_polls(job)
        case "Postgres":
            commit_each_poll(job)
        case "Asyncpg":
            with_asyncpg(job)
        case "SqlAlchemy":
            with_sqlalchemy(job)
        case "Django":
            with_django(job)
        case "Sqlite":
            with_sqlite(job)
        case _:
            raise ValueError(f"Python has no driver {job.driver}")


def row(order: Order) -> tuple[int, int, int]:
    count()
    return order["customer"], order["cents"], order["sent"]


def serve(job: Job, tx_type: Any, bill: Callable[[Order, Any], Any], **options: Any) -> None:
    import tenure

    def handle(order: tenure.Message[dict], tx: tx_type) -> None:
        bill(order.value, tx)

    async def handle_async(order: tenure.Message[dict], tx: tx_type) -> None:
        await bill(order.value, tx)

    def wait(order: tenure.Message[dict]) -> None:
        time.sleep(job.step_ms / 1000)

    if job.step_ms:
        options |= {"before": wait, "concurrency": STEP_COUNT}

    service = tenure.Service.from_env(job.group)
    service.on(job.topic, **options)(handle_async if job.interface == "AsyncService" else handle)
    service.run()


def orders(job: Job, index: int = 0) -> Iterator[tuple[Order, Position]]:
    client = consumer(job, index)
    while True:
        if (record := client.poll(POLL_SECONDS)) is not None:
            if job.step_ms:
                time.sleep(job.step_ms / 1000)
            yield json.loads(record.value()), (record.offset() + 1, record.partition())


def with_psycopg(job: Job) -> None:
    import psycopg

    def bill(order: Order, tx: psycopg.Connection) -> None:
        tx.execute(UPSERT, row(order))

    def loop(index: int) -> None:
        connection = psycopg.connect(job.database_url)
        for order, position in orders(job, index):
            connection.execute(STORE_OFFSET, position)
            bill(order, connection)
            connection.commit()

    if job.program == "Tenure":
        return serve(job, psycopg.Connection, bill)

    threading.excepthook = exit_process
    for index in range(1, job.loops):
        threading.Thread(target=loop, args=[index], daemon=True).start()
    loop(0)


def exit_process(failure: threading.ExceptHookArgs) -> None:
    """The remaining loops would be an unequal peer."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def copy(batch: list[Order], tx: Any) -> None:
    with tx.cursor() as cursor, cursor.copy(COPY) as rows:
        for order in batch:
            rows.write_row((order["customer"], order["cents"]))
    count(len(batch))


def serve_polls(job: Job) -> None:
    import psycopg
    import tenure

    def execute(order: Order, tx: psycopg.Connection) -> None:
        tx.execute(UPSERT, row(order))

    def queue(order: Order, tx: psycopg.Connection) -> None:
        tenure.queue(tx, UPSERT, row(order))

    def store(batch: list[tenure.Message[dict]], tx: psycopg.Connection) -> None:
        copy([order.value for order in batch], tx)

    if job.calls == "Shared":
        serve(job, psycopg.Connection, execute, share_transactions=True)
    elif job.calls == "Queued":
        serve(job, psycopg.Connection, queue)
    else:
        service = tenure.Service.from_env(job.group)
        service.on_batch(job.topic)(store)
        service.run()


def commit_each_poll(job: Job) -> None:
    import psycopg

    client = consumer(job)
    connection = psycopg.connect(job.database_url)

    while True:
        records = client.consume(BATCH_RECORDS, BATCH_SECONDS)
        batch = [json.loads(record.value()) for record in records]
        if not batch:
            continue

        if job.calls == "Shared":
            for order in batch:
                connection.execute(UPSERT, row(order))
        elif job.calls == "Queued":
            connection.cursor().executemany(UPSERT, map(row, batch))
        else:
            copy(batch, connection)
        connection.commit()


def with_async_psycopg(job: Job) -> None:
    from psycopg import AsyncConnection

    async def bill(order: Order, tx: AsyncConnection) -> None:
        await tx.execute(UPSERT, row(order))

    async def loop() -> None:
        connection = await AsyncConnection.connect(job.database_url)
        for order, position in orders(job):
            await connection.execute(STORE_OFFSET, position)
            await bill(order, connection)
            await connection.commit()

    if job.program == "Tenure":
        return serve(job, AsyncConnection, bill)
    asyncio.run(loop())


def with_asyncpg(job: Job) -> None:
    import asyncpg

    upsert = UPSERT % ("$1", "$2", "$3")
    store_offset = STORE_OFFSET % ("$1", "$2")

    async def bill(order: Order, tx: asyncpg.Connection) -> None:
        await tx.execute(upsert, *row(order))

    async def loop() -> None:
        connection = await asyncpg.connect(job.database_url)
        for order, position in orders(job):
            async with connection.transaction():
                await connection.execute(store_offset, *position)
                await bill(order, connection)

    if job.program == "Tenure":
        return serve(job, asyncpg.Connection, bill)
    asyncio.run(loop())


def with_sqlalchemy(job: Job) -> None:
    from sqlalchemy import create_engine, make_url
    from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

    class Base(DeclarativeBase):
        pass

    class Bill(Base):
        __tablename__ = "bills"
        id: Mapped[int] = mapped_column(primary_key=True)
        account: Mapped[int]
        cents: Mapped[int]

    def bill(order: Order, tx: Session) -> None:
        tx.add(Bill(account=order["customer"], cents=order["cents"]))
        count()

    if job.program == "Tenure":
        return serve(job, Session, bill)

    engine = create_engine(make_url(job.database_url).set(drivername="postgresql+psycopg"))
    for order, position in orders(job):
        with Session(engine) as session, session.begin():
            session.connection().exec_driver_sql(STORE_OFFSET, position)
            bill(order, session)


def with_django(job: Job) -> None:
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connection, models, transaction

    url = urlsplit(job.database_url)
    database = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}
    settings.configure(
        INSTALLED_APPS=["tenure.django"] if job.program == "Tenure" else [],
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"} | database},
    )
    django.setup()

    class Bill(models.Model):
        id = models.AutoField(primary_key=True)
        account = models.IntegerField()
        cents = models.BigIntegerField()

        class Meta:
            app_label = "bench"
            db_table = "bills"

    def bill(order: Order, tx: object) -> None:
        Bill.objects.create(account=order["customer"], cents=order["cents"])
        count()

    if job.program == "Tenure":
        import tenure.django

        call_command("migrate", verbosity=0)
        return serve(job, tenure.django.Connection, bill)

    for order, position in orders(job):
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(STORE_OFFSET, position)
            bill(order, connection)


def with_sqlite(job: Job) -> None:
    upsert = UPSERT.replace("%s", "?")
    store_offset = STORE_OFFSET.replace("%s", "?")

    def bill(order: Order, tx: sqlite3.Connection) -> None:
        tx.execute(upsert, row(order))

    if job.program == "Tenure":
        return serve(job, sqlite3.Connection, bill)

    connection = sqlite3.connect(job.database_url.removeprefix("sqlite:"))
    connection.executescript(SQLITE_PRAGMAS)
    for order, position in orders(job):
        with connection:
            connection.execute(store_offset, position)
            bill(order, connection)
