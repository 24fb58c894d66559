"""bills.py HANDLER: a service that stores numbers, with the handler of that name."""

import asyncio
import ctypes
import json
import multiprocessing
import os
import sqlite3
import sys
import threading
import time
from pathlib import Path

import psycopg
import tenure
from psycopg_pool import ConnectionPool


def report(text):
    os.write(1, f"{text}\n".encode())


def is_armed():
    return not Path("disarmed").exists()


def store(message, tx: psycopg.Connection):
    tx.execute("INSERT INTO bills VALUES (%s)", [message.value])


def store_batch(messages: list[tenure.Message[int]], tx: psycopg.Connection):
    report(f"partitions: {len({message.partition for message in messages})}")
    for message in messages:
        store(message, tx)


def store_in_sqlite(message, tx: sqlite3.Connection):
    tx.execute("INSERT INTO bills VALUES (?)", [message.value])


def fail(message, tx: psycopg.Connection):
    store(message, tx)
    if is_armed():
        raise ValueError("no such customer")


def stall(message, tx: psycopg.Connection):
    store(message, tx)
    if is_armed():
        report("handler blocks")
        threading.Event().wait()


async def stall_async(message, tx: psycopg.AsyncConnection):
    await tx.execute("INSERT INTO bills VALUES (%s)", [message.value])
    if is_armed():
        report("handler blocks")
        try:
            await asyncio.Future()
        finally:
            report("handler cancelled")


async def block_loop(_, tx: psycopg.AsyncConnection):
    threading.Event().wait()


def outlive_transaction(message, tx: psycopg.Connection):
    report(f"handling {message.value}")
    if is_armed():
        Path("disarmed").touch()
        threading.Thread(target=report_end, args=[threading.current_thread()]).start()
        while not Path("continue").exists():
            time.sleep(0.1)


def report_end(thread):
    thread.join()
    report("thread ended")


def hold_gil(message, tx: psycopg.Connection):
    report(f"handling {message.value}")
    store(message, tx)
    if is_armed():
        Path("disarmed").touch()
        ctypes.PyDLL(None).sleep(14)


def use_inherited_service():
    for use in service.run, service.stop:
        try:
            use()
        except tenure.Error as error:
            report(error)


def fork(message, tx: psycopg.Connection):
    store(message, tx)
    context = multiprocessing.get_context("fork")
    context.Process(target=use_inherited_service).start()

    child = context.Process(target=time.sleep, args=[30])
    child.start()
    child.terminate()
    child.join()
    report(f"child ended with {child.exitcode}")

    if pid := os.fork():
        os.waitpid(pid, 0)


def use_confluent_kafka(message, tx: psycopg.Connection):
    sys.setdlopenflags(os.RTLD_NOW | os.RTLD_GLOBAL)
    from confluent_kafka import Producer

    assert message.topic in Producer(json.loads(os.environ["PLAIN_CLIENT"])).list_topics().topics
    store(message, tx)


name, topic = sys.argv[1], os.environ["TOPIC"]
pool = None
if "POOL_SIZE" in os.environ:
    pool = ConnectionPool(
        os.environ["DATABASE_URL"], min_size=int(os.environ["POOL_SIZE"]), open=True
    )

service = tenure.Service.from_env(topic, database=pool)
service.schema("CREATE TABLE IF NOT EXISTS bills (number int)")
(service.on_batch if name.endswith("batch") else service.on)(topic)(globals()[name])
service.run()
