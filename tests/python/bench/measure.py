"""measure.py RECORDS ROUNDS: fills the topic, runs the consumers in turns, and prints JSON."""

import json
import os
import platform
import re
import subprocess
import sys
import tempfile
import time
import uuid
from importlib.metadata import version
from pathlib import Path

import psycopg
from confluent_kafka import Producer

CONSUMERS = "plain", "tenure", "faststream", "quix"
PACKAGES = "confluent-kafka", "psycopg", "faststream", "quixstreams"
RUN_SECONDS_MAX = 300

# The sequence shows the progress without a scan.
TABLE = "CREATE TABLE orders (n bigserial, id bigint, customer text, cents bigint, note text)"


def fill(count):
    producer = Producer(
        {
            "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP"],
            "enable.idempotence": True,
            "linger.ms": 100,
            "queue.buffering.max.messages": count,
        }
    )
    for number in range(count):
        order = {"id": number, "customer": f"c{number % 1000}", "cents": number, "note": "x" * 60}
        producer.produce(os.environ["TOPIC"], json.dumps(order), order["customer"])
    assert producer.flush(RUN_SECONDS_MAX) == 0


def wait_for_rows(db, process, count):
    deadline = time.monotonic() + RUN_SECONDS_MAX
    for query in "SELECT last_value FROM orders_n_seq", "SELECT count(*) FROM orders":
        while db.execute(query).fetchone()[0] < count:
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError("the consumer ended or stalled")
            time.sleep(0.05)


def usage(pid):
    """CPU seconds of all threads, and peak resident MiB."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    peak = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(peak[1]) / 1024


def measure(db, name, count):
    db.execute(f"DROP TABLE IF EXISTS orders; {TABLE}")
    command = [sys.executable, Path(__file__).with_name("consumers.py"), name, uuid.uuid4().hex]

    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen(command, stdout=subprocess.PIPE, cwd=directory) as process,
    ):
        try:
            imports = float(process.stdout.readline())
            wait_for_rows(db, process, count)
            cpu, memory = usage(process.pid)
        finally:
            process.kill()

    stored = db.execute("SELECT count(*), count(DISTINCT id) FROM orders").fetchone()
    assert stored == (count, count), f"{name} stored {stored} of {count} records"
    return {"cpu_s_per_100k": round((cpu - imports) / count * 1e5, 3), "peak_mib": round(memory, 1)}


def main():
    count, round_count = map(int, sys.argv[1:])
    fill(count)

    db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
    rounds = [{name: measure(db, name, count) for name in CONSUMERS} for _ in range(round_count)]

    versions = {"python": platform.python_version()} | {name: version(name) for name in PACKAGES}
    print(json.dumps({"versions": versions, "rounds": rounds}))


if __name__ == "__main__":
    main()
