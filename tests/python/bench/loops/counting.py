"""The programs without a database."""

import asyncio
from typing import Any

import decoders
from harness import (
    BATCH_RECORDS,
    BATCH_SECONDS,
    CLIENT,
    POLL_SECONDS,
    Job,
    consumer,
    count,
    note_delay,
)


def run(job: Job) -> None:
    if job.program == "Tenure":
        serve(job)
    elif job.program == "FastStream":
        asyncio.run(faststream(job))
    elif job.calls == "Batch":
        batch_loop(job)
    else:
        record_loop(job)


def is_timed(job: Job) -> bool:
    return "Trickle" in job.load


def serve(job: Job) -> None:
    import tenure

    decoding = decoders.of(job)
    message = tenure.Message[decoding.value_type]

    def count_one(order: message) -> None:
        count()

    async def count_async(order: message) -> None:
        count()

    def count_all(orders: list[message]) -> None:
        count(len(orders))

    def time_one(order: message) -> None:
        note_delay(order.value)

    service = tenure.Service.from_env(job.group)
    if job.types:
        for each in job.types:
            service.on(job.topic, when_field={"type": each})(count_one)
    elif job.calls == "Batch":
        service.on_batch(job.topic, decoder=decoding.decoder)(count_all)
    elif job.interface == "AsyncService":
        service.on(job.topic)(count_async)
    else:
        service.on(job.topic, decoder=decoding.decoder)(time_one if is_timed(job) else count_one)
    service.run()


def record_loop(job: Job) -> None:
    def count_one(order: Any) -> None:
        count()

    decode = decoders.of(job).decode
    handle = note_delay if is_timed(job) else count_one
    types = set(job.types)
    client = consumer(job)

    while True:
        if (record := client.poll(POLL_SECONDS)) is not None:
            order = decode(record.value())
            if not types or order["type"] in types:
                handle(order)


def batch_loop(job: Job) -> None:
    decode = decoders.of(job).decode
    client = consumer(job)

    while True:
        orders = [decode(record.value()) for record in client.consume(BATCH_RECORDS, BATCH_SECONDS)]
        count(len(orders))


async def faststream(job: Job) -> None:
    from faststream.confluent import KafkaBroker

    broker = KafkaBroker(job.bootstrap, logger=None, config=CLIENT)

    @broker.subscriber(job.topic, group_id=job.group, auto_offset_reset="earliest")
    async def count_one(order: dict) -> None:
        count()

    await broker.start()
    await asyncio.Future()
