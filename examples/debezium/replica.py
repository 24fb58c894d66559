"""Keeps a copy of a table from Debezium's change events in JSON."""

import os
from decimal import Decimal
from typing import Literal

import psycopg
import tenure
from pydantic import BaseModel

# PostgreSQL's connector sends this for a large column that an update has not changed.
UNCHANGED = "__debezium_unavailable_value"

UPSERT = """
INSERT INTO products VALUES (%(id)s, %(price)s, nullif(%(description)s, %(unchanged)s))
ON CONFLICT (id) DO UPDATE SET price = excluded.price, description =
    CASE WHEN %(description)s = %(unchanged)s THEN products.description ELSE %(description)s END
"""


class Key(BaseModel):
    id: int


class Product(Key):
    price: Decimal
    description: str | None


class Change(BaseModel):
    op: Literal["r", "c", "u", "d"]
    # Unless the table has REPLICA IDENTITY FULL, only its key is meaningful.
    before: Key | None
    after: Product | None


service = tenure.Service.from_env("replica", call_deadline="1m")
service.schema(
    "CREATE TABLE IF NOT EXISTS products (id bigint PRIMARY KEY, price numeric, description text)"
)


@service.on(os.environ.get("PRODUCTS_TOPIC", "shop.public.products"))
def copy(message: tenure.Message[Change | None], tx: psycopg.Connection) -> None:
    change = message.value
    if change is None:
        # The tombstone that follows a delete event is only for Kafka's compaction.
        return

    if change.after:
        tx.execute(UPSERT, change.after.model_dump() | {"unchanged": UNCHANGED})
    elif change.before:
        tx.execute("DELETE FROM products WHERE id = %s", [change.before.id])
    else:
        raise tenure.Reject("the event has no row")


if __name__ == "__main__":
    service.run()
