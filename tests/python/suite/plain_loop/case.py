"""What a case consists of, and the records that all cases handle."""

from collections.abc import Callable
from dataclasses import dataclass, field

PARTITION_COUNT = 6
COUNT = 48

# A customer stays in one partition. Every partition has all accounts and all tenants.
EVENTS = [
    {
        "id": number,
        "customer": f"customer {number % (2 * PARTITION_COUNT)}",
        "account": number * number % 23 % 5,
        "tenant": ["acme", "globex", "acme", None][number // PARTITION_COUNT % 4],
        "cents": 100 + number,
    }
    for number in range(COUNT)
]

ACCOUNTS = """
    CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
    INSERT INTO accounts SELECT generate_series(0, 4), 0;"""


@dataclass
class Application:
    """One function, as the body of a plain loop and as a handler."""

    loop: Callable
    handler: Callable
    settings: dict
    is_async: bool = False


@dataclass
class Case:
    # Takes a `world.Database`, and returns a context manager for an `Application`.
    application: Callable
    # The row counts after the plain loop, which show that the case does what it claims.
    counts: dict[str, int]
    schema: str = ""
    # Run by a superuser. `{user}` is the application's role.
    administration: str = ""
    # Columns that differ between two runs of the plain loop, or with the order of partitions.
    volatile: tuple[str, ...] = ()
    settings: dict = field(default_factory=dict)
    # Set where the result must also hold if messages share transactions.
    shares: bool | None = None
