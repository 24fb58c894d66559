"""billing.py PROGRAM [PARTITIONS LOOPS]: runs a program of `bench rates` until it is killed."""

import json
import os
import sys
import threading
import time
import traceback
from typing import Any

import psycopg

UPSERT = (
    "INSERT INTO balances VALUES (%s, %s, %s) ON CONFLICT (account) "
    "DO UPDATE SET cents = balances.cents + excluded.cents, sent_at = excluded.sent_at"
)
STORE_OFFSET = "UPDATE offsets SET next_offset = %s WHERE partition = %s"
BATCH_RECORDS = 500
BATCH_SECONDS = 0.01
STEP_SECONDS = 0.05
STEP_COUNT = 12

Connection = psycopg.Connection[Any]
Order = dict[str, Any]


def bill(order: Order, connection: Connection) -> None:
    connection.execute(UPSERT, [order["customer"], order["cents"], order["sent_at"]])


def serve(has_step: bool) -> None:
    import tenure

    def wait(_order: tenure.Message[Order]) -> None:
        time.sleep(STEP_SECONDS)

    service = tenure.Service.from_env(os.environ["GROUP"])
    step: dict[str, Any] = {"before": wait, "concurrency": STEP_COUNT} if has_step else {}

    @service.on(os.environ["TOPIC"], **step)
    def handle(order: tenure.Message[Order], tx: Connection) -> None:
        bill(order.value, tx)

    service.run()


def loop(partitions: range, stores_offsets: bool) -> None:
    """The database is new, so it has no offsets to seek to."""
    from confluent_kafka import Consumer, TopicPartition

    consumer = Consumer(
        {
            "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP"],
            "group.id": os.environ["GROUP"],
            "enable.auto.commit": False,
        }
    )
    consumer.assign([TopicPartition(os.environ["TOPIC"], each, 0) for each in partitions])
    connection = psycopg.connect(os.environ["DATABASE_URL"])

    while True:
        for record in consumer.consume(BATCH_RECORDS, BATCH_SECONDS):
            if stores_offsets:
                connection.execute(STORE_OFFSET, [record.offset() + 1, record.partition()])
            bill(json.loads(record.value()), connection)
            connection.commit()


def exit_process(failure: threading.ExceptHookArgs) -> None:
    """The remaining loops would be an unequal peer."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def run_loops(partition_count: int, loop_count: int, stores_offsets: bool) -> None:
    threading.excepthook = exit_process
    for index in range(loop_count):
        partitions = range(index, partition_count, loop_count)
        threading.Thread(target=loop, args=[partitions, stores_offsets], daemon=True).start()

    threading.Event().wait()


def main() -> None:
    program = sys.argv[1]
    if program in ("tenure", "before"):
        serve(has_step=program == "before")
    else:
        run_loops(int(sys.argv[2]), int(sys.argv[3]), stores_offsets=program == "offset")


if __name__ == "__main__":
    main()
