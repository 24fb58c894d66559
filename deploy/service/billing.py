"""Stores each order in PostgreSQL exactly once. Containerfile.python builds its image."""

from dataclasses import dataclass

import psycopg
import tenure


@dataclass
class Order:
    order: int
    customer: str


service = tenure.Service.from_env("billing")
service.schema("CREATE TABLE IF NOT EXISTS bills (customer text, number bigint)")


@service.on("orders")
def bill(message: tenure.Message[Order], tx: psycopg.Connection) -> None:
    insert = "INSERT INTO bills VALUES (%s, %s)"
    tx.execute(insert, [message.value.customer, message.value.order])


if __name__ == "__main__":
    service.run()
