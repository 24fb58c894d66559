"""upserts.py NAME GROUP: runs one upsert per record until it is killed."""

import json
import os
import sys
from collections.abc import Callable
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


def serve(write: Callable[[Any, Row], object], shares: bool | None = None) -> None:
    import tenure

    service = tenure.Service.from_env(GROUP)

    @service.on(os.environ["TOPIC"], share_transactions=shares)
    def bill(message: tenure.Message[bytes], tx: Connection) -> None:
        write(tx, row(message.value))

    service.run()


def run_tenure() -> None:
    serve(lambda tx, values: tx.execute(UPSERT, values), shares=True)


def run_queued() -> None:
    import tenure

    serve(lambda tx, values: tenure.queue(tx, UPSERT, values))


globals()[f"run_{sys.argv[1]}"]()
