"""The parts of the Kubernetes suite that run in a pod: the load, the audit and the node monitor."""

import http.client
import json
import os
import re
import select
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path

import psycopg
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

# Also the customer of this run's orders, so that runs can share the topic and the table.
NAMESPACE = os.environ["POD_NAMESPACE"]
KAFKA = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP"]}
SENT = Path("/scratch/sent")
PARTITIONS = 6


def produce():
    """Sends five numbered orders a second, and records how many Kafka has acknowledged."""
    admin = AdminClient(KAFKA)
    try:
        admin.create_topics([NewTopic("orders", PARTITIONS)])["orders"].result()
    except KafkaException as error:
        if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            raise

    def check(error, _message):
        assert error is None, error

    producer = Producer(KAFKA | {"enable.idempotence": True})
    for number in count():
        order = json.dumps({"order": number, "customer": NAMESPACE})
        producer.produce("orders", order, partition=number % PARTITIONS, on_delivery=check)
        producer.flush()

        partial = SENT.with_suffix(".partial")
        partial.write_text(str(number + 1))
        partial.replace(SENT)
        time.sleep(0.2)


def audit():
    """Waits until every order up to some that are not yet sent has a row. None may have two."""
    wanted = set(range(int(SENT.read_text()) + PARTITIONS))
    deadline = time.monotonic() + 300

    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
        while True:
            query = "SELECT number, count(*) FROM bills WHERE customer = %s GROUP BY number"
            rows = dict(database.execute(query, [NAMESPACE]).fetchall())
            repeated = [number for number, copies in rows.items() if copies > 1]
            assert not repeated, f"repeated: {repeated}"

            missing = wanted - rows.keys()
            if not missing:
                return print(f"{len(wanted)} orders, each stored once")
            assert time.monotonic() < deadline, f"missing: {sorted(missing)}"
            time.sleep(1)


def monitor(*nodes):
    """Prints the nodes that cannot be part of a majority, every second until its input ends."""
    tls = ssl.create_default_context(cafile="/certificate/ca.crt")
    tls.load_cert_chain("/certificate/tls.crt", "/certificate/tls.key")

    # The connections stay open, so that a restart between two samples fails the second one.
    hosts = [f"tenure-{pod}.{NAMESPACE}.svc" for pod in range(len(nodes))]
    connections = [http.client.HTTPSConnection(at, 7400, context=tls, timeout=4) for at in hosts]

    def unavailable(pod):
        connection = connections[pod]
        try:
            connection.request("GET", "/metrics")
            metrics = connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            metrics = ""
            connection.close()

        # A restarted node assumes a majority at first, so the leader's view counts too.
        missed = re.findall(r'^tenure_node_unreachable\{node_id="(\d+)"\} 1$', metrics, re.M)
        return set(missed) if "\ntenure_majority 1\n" in metrics else {nodes[pod]}

    with ThreadPoolExecutor() as threads:
        while not select.select([sys.stdin], [], [], 1)[0]:
            found = set().union(*threads.map(unavailable, range(len(nodes))))
            print(json.dumps(sorted(found)), flush=True)


if __name__ == "__main__":
    {"produce": produce, "audit": audit, "monitor": monitor}[sys.argv[1]](*sys.argv[2:])
