"""The Python service of `bench everyday`."""

import os

import psycopg
import tenure

service = tenure.Service.from_env(os.environ["TOPIC"])


@service.on(os.environ["TOPIC"])
def store(sent_at: tenure.Message[float], tx: psycopg.Connection) -> None:
    row = [sent_at.partition, sent_at.offset, sent_at.value, os.getpid()]
    tx.execute("INSERT INTO handled VALUES (%s, %s, %s, %s)", row)


if __name__ == "__main__":
    service.run()
