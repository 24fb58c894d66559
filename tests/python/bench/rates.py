"""rates.py RECORDS ROUNDS SECONDS NAME...: runs consumers of upserts.py on a backlog; prints JSON.

They reach the database through DELAYED_DATABASE_URL.
"""

import json
import os
import subprocess
import sys
import time
import uuid
from pathlib import Path
from typing import Any

import psycopg
from measure import RUN_SECONDS_MAX, fill

TABLE = "CREATE TABLE balances (customer text PRIMARY KEY, orders bigint, cents bigint)"

Connection = psycopg.Connection[Any]


def written(db: Connection) -> int:
    [(count,)] = db.execute("SELECT coalesce(sum(orders), 0) FROM balances")
    return int(count)


def first_commit(db: Connection, process: subprocess.Popen[bytes]) -> int:
    deadline = time.monotonic() + RUN_SECONDS_MAX
    while not (count := written(db)):
        if process.poll() is not None or time.monotonic() > deadline:
            raise RuntimeError("the consumer ended or stalled")
        time.sleep(0.02)
    return count


def rate(db: Connection, name: str, backlog: int, seconds: float) -> float:
    """Records per second after the first commit."""
    db.execute(f"DROP TABLE IF EXISTS balances; {TABLE}")
    command = [sys.executable, str(Path(__file__).with_name("upserts.py")), name, uuid.uuid4().hex]
    variables = os.environ | {"DATABASE_URL": os.environ["DELAYED_DATABASE_URL"]}

    with subprocess.Popen(command, env=variables) as process:
        try:
            first, started = first_commit(db, process), time.monotonic()
            time.sleep(seconds)
            last, elapsed = written(db), time.monotonic() - started
        finally:
            process.kill()

    assert last < backlog, "the backlog ran out during the measurement: lower --seconds"
    return (last - first) / elapsed


def main() -> None:
    count, round_count, seconds = int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])
    fill(count)

    db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
    rounds = [
        {name: {"per_s": rate(db, name, count, seconds)} for name in sys.argv[4:]}
        for _ in range(round_count)
    ]
    print(json.dumps({"rounds": rounds}))


if __name__ == "__main__":
    main()
