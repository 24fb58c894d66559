"""A service that runs unchanged with the package of the last release."""

import psycopg
import tenure

service = tenure.Service.from_env("shop")


@service.on("orders")
def bill(cents: tenure.Message[int], tx: psycopg.Connection) -> None:
    tx.execute("INSERT INTO bills VALUES (%s)", [cents.value])


service.run()
