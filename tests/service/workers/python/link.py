"""link.py DRIVER: the service of `tests/service/workers/link.rs` in Python.

It also prints the ID, the resource and the epoch of each order below 10 after its commit.
"""

import inspect
import os
import sys
from functools import partial

import tenure

import drivers

driver = getattr(drivers, sys.argv[1])()
POSITION, OUTPUT = int(os.environ["LINK"]), os.environ["OUTPUT"]

service = tenure.Service.from_env(os.environ["GROUP"], database=driver.database)
service.publishes(OUTPUT)


def insert(order, tx):
    return driver.inside(tx, f"INSERT INTO orders VALUES ({order.value['id']}, {order.attempt})")


def decide(order):
    number = order.value["id"]
    if number < 10:
        line = f"committed {number} {order.resource} {order.epoch}\n"
        tenure.after_commit(partial(os.write, 1, line.encode()))

    if number % 1999 == POSITION:
        raise tenure.Reject("unlucky")
    if number % 997 == POSITION + 2 and order.attempt < 3:
        raise tenure.RetryAfter(0.1)


def forward(order: tenure.Message, tx: driver.transaction):
    insert(order, tx)
    service.publish(tx, OUTPUT, order.key, order.value)
    decide(order)


async def forward_async(order: tenure.Message, tx: driver.transaction):
    await insert(order, tx)
    await service.publish_async(tx, OUTPUT, order.key, order.value)
    decide(order)


handler = forward_async if inspect.iscoroutinefunction(driver.outside) else forward
options = {"when_field": {"kind": "order"}}
if count := os.environ.get("CONTRACT_PARALLEL_KEYS"):
    options["parallel_keys"] = int(count)

service.on(os.environ["TOPICS"], **options)(handler)
service.run()
