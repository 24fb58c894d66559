"""ledger.py STYLE: tests/service/workers/ledger.rs in Python, or a plain consumer."""

import json
import os
import signal
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

import psycopg
import tenure

UPSERT = """
INSERT INTO balances AS b VALUES (%(customer)s, %(cents)s, %(number)s, 0) ON CONFLICT (customer)
DO UPDATE SET cents = b.cents + excluded.cents, last = excluded.last,
    misordered = b.misordered + (b.last + 1 <> excluded.last)::int
"""

style, topic = sys.argv[1], os.environ["TOPIC"]
service = tenure.Service.from_env(topic)


@dataclass
class Order:
    customer: str
    cents: int
    number: int


def suspend_on_request():
    try:
        Path(f"suspend-{os.getpid()}").unlink()
    except FileNotFoundError:
        return
    signal.raise_signal(signal.SIGSTOP)


def after_write(order):
    suspend_on_request()
    if order.cents < 0:
        raise tenure.Reject("negative amount")


def run_psycopg():
    @service.on(topic)
    def bill(order: tenure.Message[Order], tx: psycopg.Connection):
        tx.execute(UPSERT, asdict(order.value))
        after_write(order.value)

    service.run()


def run_asyncio():
    # Suspends outside the transaction, so that only the fence can refuse the late write.
    async def before(_):
        suspend_on_request()

    @service.on(topic, before=before)
    async def bill(order: tenure.Message[Order], tx: psycopg.AsyncConnection):
        await tx.execute(UPSERT, asdict(order.value))
        after_write(order.value)

    service.run()


def run_sqlalchemy():
    from sqlalchemy import create_engine
    from sqlalchemy.orm import Session

    engine = create_engine(os.environ["DATABASE_URL"].replace("postgres:", "postgresql+psycopg:"))
    service = tenure.Service.from_env(topic, database=engine)

    @service.on_batch(topic)
    def bill(orders: list[tenure.Message[Order]], tx: Session):
        tx.connection().exec_driver_sql(UPSERT, [asdict(order.value) for order in orders])
        for order in orders:
            after_write(order.value)

    service.run()


def run_plain():
    from confluent_kafka import Consumer

    group = {"group.id": topic, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    timeouts = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
    consumer = Consumer(json.loads(os.environ["PLAIN_CLIENT"]) | group | timeouts)
    consumer.subscribe([topic])
    connection = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)

    while True:
        if values := [each.value() for each in consumer.consume(500, 0.2) if not each.error()]:
            suspend_on_request()
            connection.execute("INSERT INTO plain SELECT unnest(%s)", [values])
            consumer.commit()


globals()[f"run_{style}"]()
