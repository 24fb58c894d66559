"""everyday.py [before]: the Python service of `bench everyday`."""

import os
import sys
import time

import psycopg
import tenure

STEP_SECONDS = 0.005

service = tenure.Service.from_env(os.environ["GROUP"])


def wait(_sent_at: tenure.Message[float]) -> None:
    time.sleep(STEP_SECONDS)


@service.on(os.environ["TOPIC"], before=wait if "before" in sys.argv else None)
def store(sent_at: tenure.Message[float], tx: psycopg.Connection) -> None:
    row = [sent_at.partition, sent_at.offset, sent_at.value, os.getpid()]
    tx.execute("INSERT INTO handled VALUES (%s, %s, %s, %s)", row)


if __name__ == "__main__":
    service.run()
