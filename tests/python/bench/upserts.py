"""upserts.py NAME GROUP: runs one upsert per record until it is killed."""

import json
import os
import sys
from collections.abc import Callable, Iterator
from typing import Any

import psycopg

GROUP = sys.argv[2]
UPSERT = (
    "INSERT INTO balances VALUES (%s, 1, %s) ON CONFLICT (customer) "
    "DO UPDATE SET orders = balances.orders + 1, cents = balances.cents + excluded.cents"
)
BATCH_RECORDS = 500

Connection = psycopg.Connection[Any]
Row = tuple[str, int]


def row(payload: bytes) -> Row:
    order = json.loads(payload)
    return order["customer"], order["cents"]


def subscribe() -> Any:
    from confluent_kafka import Consumer

    consumer = Consumer(
        {
            "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP"],
            "group.id": GROUP,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "enable.metrics.push": False,
            "fetch.queue.backoff.ms": 10,
        }
    )
    consumer.subscribe([os.environ["TOPIC"]])
    return consumer


def each_row() -> Iterator[Row]:
    """The loops that use it never commit an offset."""
    consumer = subscribe()
    while True:
        for message in consumer.consume(BATCH_RECORDS, 0.1):
            yield row(message.value())


def loop(write: Callable[[Connection, list[Row]], None]) -> None:
    consumer = subscribe()
    connection = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)

    while True:
        if messages := consumer.consume(BATCH_RECORDS, 0.1):
            with connection.transaction():
                write(connection, [row(message.value()) for message in messages])
            consumer.commit()


def run_plain() -> None:
    def write(connection: Connection, rows: list[Row]) -> None:
        for values in rows:
            connection.execute(UPSERT, values)

    loop(write)


def run_pipelined() -> None:
    loop(lambda connection, rows: connection.cursor().executemany(UPSERT, rows))


def serve(kind: Any, write: Callable[[Any, Row], object], shares: bool | None = None) -> None:
    import tenure

    service = tenure.Service.from_env(GROUP)

    @service.on(os.environ["TOPIC"], share_transactions=shares)
    def bill(message: tenure.Message[bytes], tx: kind) -> None:
        write(tx, row(message.value))

    service.run()


def run_tenure() -> None:
    serve(Connection, lambda tx, values: tx.execute(UPSERT, values), shares=True)


def run_queued() -> None:
    import tenure

    serve(Connection, lambda tx, values: tenure.queue(tx, UPSERT, values))


def run_own() -> None:
    serve(Connection, lambda tx, values: tx.execute(UPSERT, values))


def run_per_record() -> None:
    connection = psycopg.connect(os.environ["DATABASE_URL"])
    for values in each_row():
        connection.execute(UPSERT, values)
        connection.commit()


def django_write() -> Callable[[object, Row], None]:
    import django
    from django.conf import settings
    from django.db import models

    url = psycopg.conninfo.conninfo_to_dict(os.environ["DATABASE_URL"])
    server = {name.upper(): url[name] for name in ("host", "port", "user")}
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": url["dbname"], **server}
    settings.configure(DATABASES={"default": database})
    django.setup()

    class Balance(models.Model):
        customer = models.TextField(primary_key=True)
        orders = models.BigIntegerField(default=0)
        cents = models.BigIntegerField(default=0)

        class Meta:
            app_label, db_table = "bench", "balances"

    def write(_tx: object, values: Row) -> None:
        balance = Balance.objects.filter(pk=values[0]).first() or Balance(customer=values[0])
        balance.orders += 1
        balance.cents += values[1]
        balance.save()

    return write


def run_django() -> None:
    write = django_write()
    import tenure.django

    serve(tenure.django.Connection, write)


def run_django_per_record() -> None:
    from django.db import transaction

    write = django_write()
    for values in each_row():
        with transaction.atomic():
            write(None, values)


def sqlalchemy_write() -> Callable[[Any, Row], None]:
    from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

    class Base(DeclarativeBase):
        pass

    class Balance(Base):
        __tablename__ = "balances"
        customer: Mapped[str] = mapped_column(primary_key=True)
        orders: Mapped[int]
        cents: Mapped[int]

    def write(session: Any, values: Row) -> None:
        balance = session.get(Balance, values[0]) or Balance(customer=values[0], orders=0, cents=0)
        balance.orders += 1
        balance.cents += values[1]
        session.add(balance)

    return write


def run_sqlalchemy() -> None:
    from sqlalchemy.orm import Session

    serve(Session, sqlalchemy_write())


def run_sqlalchemy_per_record() -> None:
    from sqlalchemy import create_engine
    from sqlalchemy.orm import Session

    engine = create_engine(os.environ["DATABASE_URL"].replace("postgres:", "postgresql+psycopg:"))
    write = sqlalchemy_write()
    for values in each_row():
        with Session(engine) as session, session.begin():
            write(session, values)


globals()[f"run_{sys.argv[1]}"]()
