"""Python and Rust members keep exact balances in one group."""

import os
import signal
from pathlib import Path

from world import IS_FULL_TIER, UNCHECKED_LEASE, Topic, eventually, request

PARTITIONS = 12
CUSTOMERS = 48
ROUNDS, ORDERS_PER_STEP = (3, 720) if IS_FULL_TIER else (1, 240)
STYLES = "psycopg", "sqlalchemy", "asyncio", "rust"


class Ledger:
    def __init__(self, db, spawn):
        self.db, self.spawn, self.topic = db, spawn, Topic(PARTITIONS)
        self.produced, self.rejected, self.balances = 0, 0, {}

        db.sql(
            "CREATE TABLE balances (customer text UNIQUE, cents int8, last int8, misordered int)"
        )
        db.sql("CREATE TABLE plain (value bytea)")
        self.members = {style: self.start(style) for style in STYLES}

    def start(self, style, **variables):
        program = [os.environ["TEST_RUST_MEMBER"]] if style == "rust" else ["ledger.py", style]
        common = self.topic.variables(self.db) | UNCHECKED_LEASE
        return self.spawn(*program, TENURE_CLIENT_NAME=style, **common | variables)

    def produce(self):
        self.topic.produce(self.next_order() for _ in range(ORDERS_PER_STEP))

    def next_order(self):
        customer = f"c{self.produced % CUSTOMERS:02}"
        cents, number = self.balances.get(customer, (0, 0))
        self.produced += 1

        if self.produced % 499 == 0:
            self.rejected += 1
            return {"customer": customer, "cents": -self.produced, "number": number}
        self.balances[customer] = cents + self.produced, number + 1
        return {"customer": customer, "cents": self.produced, "number": number + 1}

    def audit(self):
        self.db.has_committed(self.produced)
        expected = [(customer, *balance, 0) for customer, balance in sorted(self.balances.items())]
        assert self.db.sql("SELECT * FROM balances ORDER BY 1") == expected
        assert self.db.value("SELECT count(*) FROM tenure_dead_letter") == self.rejected

    def wait_for_owners(self):
        self.topic.wait_for_owners(len(STYLES))

    def suspend(self, process):
        """Returns when the process has stopped itself with records in hand."""
        flag = Path(f"suspend-{process.pid}")
        flag.touch()
        self.produce()
        eventually(lambda: not flag.exists())
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)


def duplicate_in_a_plain_group(ledger):
    first = ledger.start("plain")
    ledger.suspend(first)
    second = ledger.start("plain")
    ledger.db.reaches("SELECT count(DISTINCT value) FROM plain", ledger.produced)

    first.send_signal(signal.SIGCONT)
    ledger.db.reaches("SELECT count(*) > count(DISTINCT value) FROM plain", True)
    first.kill()
    second.kill()


def reset_offsets(ledger):
    ledger.produce()
    ledger.topic.operate("fence @ --wait")
    ledger.db.sql("TRUNCATE balances")
    ledger.topic.operate("offsets reset @ --to earliest --timeout-ms 60000")

    assert ledger.db.sql("SELECT * FROM balances") == []
    ledger.topic.operate("unfence @")


def suspend_python_members(ledger):
    styles = [style for style in STYLES if style != "rust"]
    for style in styles:
        ledger.suspend(ledger.members[style])
    for style in styles:
        ledger.topic.evict(style)
    ledger.audit()

    for style in styles:
        ledger.members[style].send_signal(signal.SIGCONT)


def restart_database(ledger):
    ledger.produce()
    request("restart-database")
    ledger.db.connect()


def kill_members(ledger):
    for style in "psycopg", "rust":
        ledger.produce()
        ledger.members[style].kill()
        ledger.topic.evict(style)
        ledger.members[style] = ledger.start(style)

    # From the second round on, successive members have died within one lease, as in a crash loop.
    # Their replacements would be on probation for two hours.
    ledger.topic.operate("rebalance @")


def lose_commit_response(ledger):
    ledger.members["psycopg"].stop()
    member = ledger.members["psycopg"] = ledger.start("psycopg", DATABASE_URL=ledger.db.proxy_url)
    member.prints("startup checks passed")
    ledger.wait_for_owners()

    ledger.suspend(member)
    # With its terminator, so that READ COMMITTED does not match.
    request("hold-response-to COMMIT\0")
    member.send_signal(signal.SIGCONT)
    assert request("lose-response")


def test_no_record_is_lost_or_duplicated(db, spawn):
    ledger = Ledger(db, spawn)
    faults = [
        reset_offsets,
        suspend_python_members,
        lose_commit_response,
        restart_database,
        kill_members,
    ]

    for fault in [duplicate_in_a_plain_group, *faults * ROUNDS]:
        print(fault.__name__, "after", ledger.produced, "records")
        ledger.wait_for_owners()
        fault(ledger)
        ledger.produce()
        ledger.audit()

    for member in ledger.members.values():
        member.prints("startup checks passed")
        member.stop()
    ledger.audit()
