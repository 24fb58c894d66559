"""The programs of `bench keys`."""

import asyncio
import signal
import time
from typing import Any

from harness import Job, note_delay
from storing import STORE_OFFSET, Order, orders

PAUSE_SECONDS = 1


def run(job: Job) -> None:
    if job.program != "Tenure":
        return commit_each_record(job)

    serve(job)
    # After a deployment, the harness has yet to read the last delays.
    while True:
        signal.pause()


def wait_seconds(job: Job, order: Order) -> float:
    shortest, longest = job.keys["wait_ms"]
    return (shortest + order["cents"] % (longest - shortest + 1)) / 1000


def bill(job: Job, order: Order, tx: Any) -> None:
    for statement in job.statements:
        tx.execute(statement.replace("$1", "%s"), [order["customer"]])
    if seconds := wait_seconds(job, order):
        time.sleep(seconds)


def serve(job: Job) -> None:
    import psycopg
    import tenure

    def begin(order: Order) -> None:
        if job.keys["has_down_keys"] and order["customer"] % 100 == 99:
            raise tenure.Pause(PAUSE_SECONDS)
        note_delay(order)

    async def deliver(order: tenure.Message[dict]) -> None:
        begin(order.value)
        await asyncio.sleep(wait_seconds(job, order.value))

    def store(order: tenure.Message[dict], tx: psycopg.Connection) -> None:
        begin(order.value)
        bill(job, order.value, tx)

    service = tenure.Service.from_env(job.group)
    service.on(job.topic, parallel_keys=job.keys["parallel_keys"])(store if job.driver else deliver)
    service.run()


def commit_each_record(job: Job) -> None:
    import psycopg

    connection = psycopg.connect(job.database_url)
    for order, position in orders(job):
        note_delay(order)
        connection.execute(STORE_OFFSET, position)
        bill(job, order, connection)
        connection.commit()
