"""The harness's servers, and processes that use them."""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import psycopg
from confluent_kafka import Producer

SUITE = Path(__file__).parent
ROOT = SUITE.parents[2]
TIMEOUT = 120
IS_FULL_TIER = os.environ.get("TENURE_TEST_TIER") == "full"

# A lease that only `Topic.evict` ends. Only the database then refuses late writes.
UNCHECKED_LEASE = {"TENURE_LEASE_TTL": "10m", "TENURE_LEASE_CHECK": "off"}

# On a busy machine, a first call that imports and compiles can pause for longer than the default.
LONG_PAUSES = {"idle_in_transaction_timeout": "10m"}
DEFAULT_PAUSES = {"idle_in_transaction_timeout": None}


def request(line):
    """Calls tests/python/servers.rs."""
    with socket.create_connection(("127.0.0.1", int(os.environ["TEST_SERVERS"]))) as connection:
        connection.sendall(f"{line}\n".encode())
        return json.load(connection.makefile())


def eventually(read, holds=bool, pause=0.1):
    deadline = time.monotonic() + TIMEOUT
    while not holds(found := read()):
        assert time.monotonic() < deadline, f"still {found!r}"
        time.sleep(pause)
    return found


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def cli(command, check=True):
    arguments = [os.environ["TENURE_BIN"], *command.split(), "-c", request("coordinator")]
    ended = subprocess.run(arguments, capture_output=True, text=True, timeout=2 * TIMEOUT)
    assert ended.returncode == 0 or not check, ended
    return ended.stdout


@contextmanager
def running(service):
    """Runs a service in a thread."""
    thread = threading.Thread(target=service.run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        service.stop()
        thread.join(TIMEOUT)
    assert not thread.is_alive()


class Database:
    """`url` needs TLS and SCRAM, and names a role that can only create tables."""

    def __init__(self):
        vars(self).update(request("database"))
        self.connect()

    def connect(self):
        self.connection = psycopg.connect(self.url, autocommit=True)

    def sql(self, text):
        cursor = self.connection.execute(text, prepare=False)
        return cursor.fetchall() if cursor.description else None

    def column(self, query):
        return [row[0] for row in self.sql(query)]

    def value(self, query):
        try:
            return self.sql(query)[0][0]
        except psycopg.errors.UndefinedTable:
            return None

    def reaches(self, query, expected):
        eventually(lambda: self.value(query), lambda found: found == expected)

    def has_committed(self, count):
        self.reaches("SELECT sum(next_offset) FROM tenure_fence", count)


class Topic:
    """A topic on the secured broker, by default for a group of the same name."""

    def __init__(self, partition_count=1, name="", group=None):
        vars(self).update(request(f"topic {partition_count} {name}"))
        self.partition_count = partition_count
        self.group = group or self.name
        self.producer = Producer({"bootstrap.servers": self.admin, "enable.idempotence": True})

    def produce(self, values):
        """Sends to one partition after the other, starting with the first."""
        for index, value in enumerate(values):
            key = value["customer"] if isinstance(value, dict) else None
            self.producer.produce(self.name, json.dumps(value), key, index % self.partition_count)
        assert self.producer.flush(TIMEOUT) == 0

    def variables(self, database):
        return {
            "TOPIC": self.name,
            "KAFKA_CONFIG": self.config,
            "PLAIN_CLIENT": json.dumps(self.client),
            "TENURE_COORDINATORS": request("coordinator"),
            "DATABASE_URL": database.url,
        }

    def settings(self, **more):
        """The keywords of a service that reads this topic."""
        servers = {"kafka_config": self.config, "coordinators": request("coordinator")}
        return servers | LONG_PAUSES | more

    def operate(self, command):
        cli(f"{command.replace('@', self.name)} --reason test")

    def evict(self, client):
        """Ends the lease of the process whose TENURE_CLIENT_NAME is `client`."""
        member = request(f"member {self.group} {client}")
        assert member, f"{client} is no member"
        self.operate(f"evict {self.group} {member}")

    def wait_for_owners(self, count):
        """Waits until all partitions run where they belong, on `count` members."""
        eventually(lambda: request(f"owners {self.group}"), lambda found: found == count)

    def why_shows(self, text):
        eventually(lambda: cli(f"why {self.name}", check=False), lambda why: text in why, 0.5)


class Process(subprocess.Popen):
    def __init__(self, log, arguments, variables):
        self.log = log
        if str(arguments[0]).endswith(".py"):
            arguments = [sys.executable, "-u", SUITE / arguments[0], *arguments[1:]]
        with log.open("w") as file:
            super().__init__(arguments, env=os.environ | variables, stdout=file, stderr=file)

    def output(self):
        return self.log.read_text()

    def prints(self, text, count=1):
        eventually(lambda: self.poll() is not None or self.output().count(text) >= count)
        assert self.output().count(text) >= count

    def stop(self):
        self.terminate()
        assert self.wait(TIMEOUT) == 0
