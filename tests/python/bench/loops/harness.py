"""Receives the job, and reports progress. `tests/bench/src/loops/worker.rs` has the protocol."""

import json
import os
import socket
import threading
import time
from types import SimpleNamespace
from typing import Any, TextIO

Job = SimpleNamespace

BATCH_RECORDS = 500
BATCH_SECONDS = 0.01
POLL_SECONDS = 1.0
# By default, librdkafka idles for a second whenever its queue is full.
CLIENT = {"fetch.queue.backoff.ms": 10, "enable.metrics.push": False}

_calls = 0
_delays_us: list[int] = []


def connect() -> Job:
    host, port = os.environ["BENCH_HARNESS"].split(":")
    stream = socket.create_connection((host, int(port))).makefile("rw")
    job = Job(**json.loads(stream.readline()))
    threading.Thread(target=_respond, args=[stream], daemon=True).start()
    return job


def count(records: int = 1) -> None:
    global _calls
    _calls += records


def note_delay(order: dict[str, Any]) -> None:
    _delays_us.append(time.time_ns() // 1000 - order["sent"])
    count()


def consumer(job: Job, index: int = 0) -> Any:
    """The consumer of the loop `index`. A database is new, so it has no offsets to seek to."""
    from confluent_kafka import Consumer, TopicPartition

    stores_offsets = job.driver is not None and job.calls == "Single"
    settings = {
        "bootstrap.servers": job.bootstrap,
        "group.id": job.group,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": not stores_offsets,
    }
    client = Consumer(CLIENT | settings)

    if job.loops == 1:
        client.subscribe([job.topic])
    else:
        # Several members would rebalance during the sample.
        partitions = range(index, job.partitions, job.loops)
        client.assign([TopicPartition(job.topic, partition, 0) for partition in partitions])
    return client


def _respond(stream: TextIO) -> None:
    print(file=stream, flush=True)
    while request := stream.readline():
        if request == "usage\n":
            print(_calls, time.process_time_ns(), 0, file=stream, flush=True)
        else:
            # Handlers add further delays meanwhile.
            delays_us = _delays_us[:]
            del _delays_us[: len(delays_us)]
            print(*delays_us, file=stream, flush=True)
