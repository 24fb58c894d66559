"""consumers.py NAME GROUP: copies the topic into the table `orders` until it is killed.

Each consumer imports only its own libraries, and then prints the CPU time that this took.
"""

import json
import os
import sys
import time

KAFKA, DATABASE, TOPIC = (os.environ[name] for name in ["KAFKA_BOOTSTRAP", "DATABASE_URL", "TOPIC"])
GROUP = sys.argv[2]
COPY = "COPY orders (id, customer, cents, note) FROM STDIN"
BATCH_RECORDS = 500
# By default, librdkafka idles for a second whenever its queue is full.
CLIENT = {"fetch.queue.backoff.ms": 10, "enable.metrics.push": False}


def ready():
    print(time.process_time(), flush=True)


def row(order):
    return order["id"], order["customer"], order["cents"], order["note"]


def write(connection, payloads):
    with connection.cursor() as cursor, cursor.copy(COPY) as copy:
        for payload in payloads:
            copy.write_row(row(json.loads(payload)))


def run_plain():
    import psycopg
    from confluent_kafka import Consumer

    ready()
    group = {"group.id": GROUP, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": KAFKA} | CLIENT | group)
    consumer.subscribe([TOPIC])
    connection = psycopg.connect(DATABASE, autocommit=True)

    while True:
        if messages := consumer.consume(BATCH_RECORDS, 0.1):
            with connection.transaction():
                write(connection, [message.value() for message in messages])
            consumer.commit()


def run_tenure():
    import psycopg
    import tenure

    ready()
    service = tenure.Service.from_env(GROUP)

    @service.on_batch(TOPIC)
    def store(messages: list[tenure.Message[bytes]], tx: psycopg.Connection):
        write(tx, [message.value for message in messages])

    service.run()


def run_faststream():
    import asyncio

    import psycopg
    from faststream import AckPolicy
    from faststream.confluent import KafkaBroker

    async def main():
        connection = await psycopg.AsyncConnection.connect(DATABASE, autocommit=True)
        broker = KafkaBroker(KAFKA, logger=None, config=CLIENT)
        group = {"group_id": GROUP, "auto_offset_reset": "earliest", "ack_policy": AckPolicy.ACK}

        @broker.subscriber(TOPIC, batch=True, max_records=BATCH_RECORDS, **group)
        async def store(orders: list[dict]):
            async with connection.transaction(), connection.cursor().copy(COPY) as copy:
                for order in orders:
                    await copy.write_row(row(order))

        await broker.start()
        await asyncio.Future()

    ready()
    asyncio.run(main())


def run_quix():
    from urllib.parse import urlsplit

    from quixstreams import Application
    from quixstreams.sinks.community.postgresql import PostgreSQLSink

    ready()
    url = urlsplit(DATABASE)
    login = url.hostname, url.port, url.path[1:], url.username, ""
    sink = PostgreSQLSink(*login, "orders", schema_auto_update=False, include_metadata=False)

    app = Application(
        KAFKA,
        consumer_group=GROUP,
        auto_offset_reset="earliest",
        consumer_extra_config=CLIENT,
        commit_every=BATCH_RECORDS,
        loglevel="ERROR",
    )
    app.dataframe(app.topic(TOPIC, value_deserializer="json")).sink(sink)
    app.run()


globals()[f"run_{sys.argv[1]}"]()
