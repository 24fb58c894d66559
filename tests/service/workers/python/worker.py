"""worker.py DRIVER [retry]: the service of `tests/service/workers/contract` in Python."""

import asyncio
import inspect
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import tenure

import drivers
import program
import script
from sessions import resolve

driver = getattr(drivers, sys.argv[1].removesuffix("_queued").removesuffix("_no_database"))()
has_database = not sys.argv[1].endswith("_no_database")
is_queued = sys.argv[1].endswith("_queued")
is_async = inspect.iscoroutinefunction(driver.outside)


def finish(coroutine):
    """Runs a coroutine that blocks and never suspends."""
    with suppress(StopIteration):
        coroutine.send(None)
        raise AssertionError("a synchronous step suspended")


async def block(seconds):
    time.sleep(seconds)


async def outside(sql):
    await resolve(driver.outside(sql))


async def outside_blocking(sql):
    # A decoder is synchronous, and may be called inside a running event loop.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(asyncio.run if is_async else finish, outside(sql)).result()


sleep = asyncio.sleep if is_async else block


def decode(payload):
    value = json.loads(payload)
    finish(script.run(value, "decoder", outside_blocking, block))
    return value


async def before_async(message):
    await script.run(message.value, "before", outside, sleep)


async def handle_async(message: tenure.Message, tx: driver.transaction):
    if generated := message.value.get("program"):
        await program.Call(generated, driver, sleep).run(tx)
        return

    async def inside(sql, reject=message.value["on_error"] == "reject"):
        if is_queued:
            tenure.queue(tx, sql, reject=reject)
        else:
            await resolve(driver.inside(tx, sql))

    await inside(insert(message), reject=False)
    await script.run(message.value, "handler", inside, sleep)


def insert(message: tenure.Message) -> str:
    return (
        "INSERT INTO handled (topic, partition_index, record_offset, timestamp_ms) "
        f"VALUES ('{message.topic}', {message.partition}, {message.offset}, {message.timestamp_ms})"
    )


async def handle_alone_async(message: tenure.Message) -> None:
    """Inserts the row last, because nothing would roll it back."""
    await script.run(message.value, "handler", outside, sleep)
    await outside(insert(message))


def handle_alone(message: tenure.Message) -> None:
    finish(handle_alone_async(message))


def before(message):
    finish(before_async(message))


def handle(message: tenure.Message, tx: driver.transaction):
    finish(handle_async(message, tx))


async def handle_batch_async(messages: list[tenure.Message], tx: driver.transaction):
    for message in messages:
        await handle_async(message, tx)


def handle_batch(messages: list[tenure.Message], tx: driver.transaction):
    finish(handle_batch_async(messages, tx))


def create_service(database):
    service = tenure.Service.from_env(os.environ["GROUP"], database=database)
    options = {}
    if concurrency := os.environ.get("STEPS"):
        options = {"before": before_async if is_async else before, "concurrency": int(concurrency)}
    if count := os.environ.get("CONTRACT_PARALLEL_KEYS"):
        options["parallel_keys"] = int(count)

    for topic in os.environ["TOPICS"].split(","):
        if not has_database:
            register = service.on(topic, decoder=decode, **options)
            register(handle_alone_async if is_async else handle_alone)
        elif "BATCHES" in os.environ:
            register = service.on_batch(topic, decoder=decode, **options)
            register(handle_batch_async if is_async else handle_batch)
        else:
            service.on(topic, decoder=decode, **options)(handle_async if is_async else handle)
    return service


async def serve():
    await create_service(await driver.open_database()).run_async()


def main():
    if driver.open_database:
        asyncio.run(serve())
    elif script.IS_RETRY:
        retried = create_service(driver.database).retry_dead_letters()
        script.report(f"retried {retried.handled}, failed {len(retried.failed)}")
    else:
        create_service(driver.database).run()


main()
