"""The FastAPI and Django applications of examples/, under faults."""

import re
import signal
import sys
from collections import Counter
from decimal import Decimal
from urllib.request import urlopen

import pytest
from psycopg.conninfo import conninfo_to_dict

from world import ROOT, TIMEOUT, UNCHECKED_LEASE, Database, Topic, eventually, free_address, request

FASTAPI, DJANGO = ROOT / "examples/fastapi", ROOT / "examples/django"
ORDERS_PER_STEP = 40

# A double would round it.
AMOUNT = "12345678901234567.89"


class Application:
    """Two members, of which `victim` meets the faults."""

    def __init__(self, spawn):
        self.spawn, self.db, self.topic = spawn, Database(), Topic(4, group=self.group)
        self.processes, self.produced, self.accepted = [], 0, []

        libpq = {f"PG{name.upper()}": text for name, text in conninfo_to_dict(self.db.url).items()}
        self.variables = self.topic.variables(self.db) | libpq
        self.variables |= {"PGDATABASE": libpq["PGDBNAME"], "ORDERS_TOPIC": self.topic.name}
        self.variables |= UNCHECKED_LEASE

    def python(self, *arguments, **variables):
        self.processes.append(self.spawn(sys.executable, *arguments, **self.variables | variables))
        return self.processes[-1]

    def produce(self):
        for number in range(self.produced, self.produced + ORDERS_PER_STEP):
            amount = "-1" if number % 17 == 9 else AMOUNT
            order = f'{{"number": {number}, "customer": "c{number}", "amount": {amount}}}'
            self.topic.producer.produce(self.topic.name, order, partition=number % 4)
            self.accepted += [number] * (amount == AMOUNT)

        self.produced += ORDERS_PER_STEP
        assert self.topic.producer.flush(TIMEOUT) == 0

    def receipts(self):
        output = "".join(process.output() for process in self.processes)
        return Counter(map(int, re.findall(r"receipt of order (\d+)\n", output)))

    def audit(self, is_undisturbed):
        self.db.has_committed(self.produced)
        bills = self.db.sql(f"SELECT order_number, amount FROM {self.bills} ORDER BY 1")
        assert bills == [(number, Decimal(AMOUNT)) for number in self.accepted]
        assert self.db.column(f"SELECT order_number FROM {self.outbox} ORDER BY 1") == self.accepted
        letters = self.db.value("SELECT count(*) FROM tenure_dead_letter")
        assert letters == self.produced - len(self.accepted)

        # A callback runs at most once, and only a crash or a lost connection prevents it.
        assert self.receipts() <= Counter(self.accepted)
        if is_undisturbed:
            last = {each for each in self.accepted if each >= self.produced - ORDERS_PER_STEP}
            eventually(lambda: last - set(self.receipts()), lambda missing: not missing)

    def wait_for_owners(self):
        self.topic.wait_for_owners(self.member_count)

    def remove_victim(self, signal_number):
        self.victim.send_signal(signal_number)
        self.topic.evict("victim")


class FastApi(Application):
    bills, outbox, member_count = "bill", "outbox_event", 3
    group = "fastapi-billing"

    def __init__(self, spawn):
        super().__init__(spawn)
        self.address = free_address()
        self.variables |= {"DATABASE_URL": "postgresql+asyncpg://", "PYTHONPATH": str(FASTAPI)}

    def migrate(self):
        return self.python("-m", "alembic", "-c", FASTAPI / "alembic.ini", "upgrade", "head")

    def check_migrations(self):
        return self.python("-m", "alembic", "-c", FASTAPI / "alembic.ini", "check")

    def start_survivor(self):
        options = "--port", self.address.split(":")[1], "--workers", "2"
        patience = "--timeout-worker-healthcheck", str(TIMEOUT)
        return self.uvicorn(*options, *patience, TENURE_HTTP_LISTEN=free_address())

    def start_victim(self):
        return self.uvicorn("--port", "0", TENURE_CLIENT_NAME="victim")

    def uvicorn(self, *options, **variables):
        return self.python("-m", "uvicorn", "app.main:app", *options, **variables)

    def get(self, path):
        with urlopen(f"http://{self.address}{path}", timeout=TIMEOUT) as response:
            return response.read().decode()


class Django(Application):
    bills, outbox, member_count = "shop_bill", "shop_outboxevent", 2
    group = "django-billing"

    def migrate(self):
        return self.python(DJANGO / "manage.py", "migrate")

    def check_migrations(self):
        return self.python(DJANGO / "manage.py", "makemigrations", "--check", "--dry-run")

    def start_survivor(self):
        return self.python(DJANGO / "manage.py", "runtenure")

    def start_victim(self):
        return self.python(DJANGO / "manage.py", "runtenure", TENURE_CLIENT_NAME="victim")


@pytest.fixture
def applications(spawn):
    both = FastApi(spawn), Django(spawn)
    for migration in [each.migrate() for each in both]:
        assert migration.wait(TIMEOUT) == 0
    for each in both:
        each.survivor, each.victim = each.start_survivor(), each.start_victim()

    yield both

    # uvicorn's workers would outlive a SIGKILL.
    for each in both:
        each.survivor.terminate()
    for each in both:
        each.survivor.wait(TIMEOUT)


def test_rows_listeners_and_callbacks_are_as_the_guide_promises(applications):
    def step(fault=None):
        for each in applications:
            each.produce()
            if fault:
                fault(each)
                each.produce()
        for each in applications:
            each.audit(is_undisturbed=fault is None)

    def restart_database(each):
        if each is applications[-1]:
            request("restart-database")
            for other in applications:
                other.db.connect()

    for each in applications:
        each.wait_for_owners()
    step()

    web = applications[0]
    assert web.get("/ready") == ""
    assert web.get("/customers/c0/total") == f'"{AMOUNT}"'
    assert "tenure_consumer_" in web.get("/metrics")
    checks = [each.check_migrations() for each in applications]

    step(lambda each: each.remove_victim(signal.SIGSTOP))
    for each in applications:
        each.victim.send_signal(signal.SIGCONT)
    for each in applications:
        each.wait_for_owners()

    step(lambda each: each.remove_victim(signal.SIGKILL))
    # The checks would not survive the restart.
    assert [check.wait(TIMEOUT) for check in checks] == [0, 0]

    step(restart_database)
    step()


def test_web_application_does_not_start_without_its_consumer(spawn):
    server = FastApi(spawn).uvicorn("--port", "0", KAFKA_CONFIG="")
    assert server.wait(TIMEOUT) != 0
    assert "set KAFKA_BOOTSTRAP" in server.output()


def test_django_test_case_runs_a_drill(spawn, db):
    application = Django(spawn)
    admin = conninfo_to_dict(db.admin_url)
    login = {"PGUSER": admin["user"], "PGPASSWORD": admin.get("password", "")}

    tests = application.python(DJANGO / "manage.py", "test", "shop", "--noinput", **login)
    assert tests.wait(TIMEOUT) == 0
    assert "Ran 1 test" in tests.output()
