"""PostgreSQL's own features, through psycopg and asyncpg."""

import logging
import time
from contextlib import nullcontext, suppress

import asyncpg
import psycopg
from tenure import Message, Reject

from .case import ACCOUNTS, COUNT, Application, Case


def on_psycopg(**fields):
    def define(handle):
        def handler(event: Message[dict], tx: psycopg.Connection):
            handle(event.value, tx)

        def application(db):
            def loop(events):
                with psycopg.connect(db.url, autocommit=True) as connection:
                    for event in events:
                        with suppress(Reject), connection.transaction():
                            handle(event, connection)

            return nullcontext(Application(loop, handler, {"database_url": db.url}))

        return Case(application, **fields)

    return define


def on_asyncpg(**fields):
    def define(handle):
        async def handler(event: Message[dict], tx: asyncpg.Connection):
            await handle(event.value, tx)

        def application(db):
            async def loop(events):
                connection = await asyncpg.connect(db.url)
                for event in events:
                    with suppress(Reject):
                        async with connection.transaction():
                            await handle(event, connection)
                await connection.close()

            return nullcontext(Application(loop, handler, {"database_url": db.url}, is_async=True))

        return Case(application, **fields)

    return define


def audited(expression):
    """A table of bills, whose trigger stores `expression` at the commit."""
    return f"""
        CREATE TABLE bills (id int);
        CREATE TABLE audit (bill int, author text);
        GRANT INSERT ON bills, audit TO PUBLIC;
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO audit VALUES (NEW.id, {expression});
            RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON bills DEFERRABLE INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION audit();"""


@on_psycopg(
    schema=audited("nullif(current_setting('app.tenant', true), '')"),
    counts={"public.audit": COUNT},
)
def deferred_trigger_reads_a_local_setting(event, tx):
    if event["tenant"]:
        tx.execute("SELECT set_config('app.tenant', %s, true)", [event["tenant"]])
    tx.execute("INSERT INTO bills VALUES (%s)", [event["id"]])


@on_psycopg(
    administration="""
        DO $$ BEGIN CREATE ROLE clerk; EXCEPTION WHEN duplicate_object THEN END $$;
        GRANT clerk TO "{user}" """,
    schema=audited("current_user"),
    counts={"public.audit": COUNT},
)
def deferred_trigger_runs_with_a_local_role(event, tx):
    if event["tenant"]:
        tx.execute("SET LOCAL ROLE clerk")
    tx.execute("INSERT INTO bills VALUES (%s)", [event["id"]])


@on_psycopg(
    schema="""
        CREATE TABLE plans (tenant text, name text);
        INSERT INTO plans VALUES ('acme', 'gold'), ('globex', 'silver'), (NULL, 'free');
        ALTER TABLE plans ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY own ON plans
            USING (tenant IS NOT DISTINCT FROM nullif(current_setting('app.tenant', true), ''));
        CREATE TABLE bills (id int, plan text)""",
    counts={"public.bills": COUNT},
)
def row_level_security_selects_by_a_local_setting(event, tx):
    if event["tenant"]:
        tx.execute("SELECT set_config('app.tenant', %s, true)", [event["tenant"]])
    tx.execute("INSERT INTO bills SELECT %s, name FROM plans", [event["id"]])


@on_psycopg(
    schema=f"{ACCOUNTS} CREATE TABLE entries (id int, lock_count int)",
    counts={"public.entries": COUNT},
)
def advisory_lock_guards_a_read_and_a_write(event, tx):
    tx.execute("SELECT pg_advisory_xact_lock(7, %(account)s)", event)
    [balance] = tx.execute("SELECT balance FROM accounts WHERE id = %(account)s", event).fetchone()
    tx.execute(
        "UPDATE accounts SET balance = %s WHERE id = %s",
        [balance + event["cents"], event["account"]],
    )

    held = "pg_locks WHERE locktype = 'advisory' AND classid = 7 AND pid = pg_backend_pid()"
    tx.execute(f"INSERT INTO entries SELECT %(id)s, count(*) FROM {held}", event)


@on_psycopg(schema="CREATE TABLE totals (id int, cents int)", counts={"public.totals": COUNT})
def temporary_table_is_emptied_by_the_commit(event, tx):
    tx.execute("CREATE TEMPORARY TABLE IF NOT EXISTS lines (cents int) ON COMMIT DELETE ROWS")
    with tx.cursor().copy("COPY lines FROM STDIN") as copy:
        copy.write_row([event["cents"]])
        copy.write_row([1])
    tx.execute("INSERT INTO totals SELECT %s, sum(cents) FROM lines", [event["id"]])


@on_psycopg(
    schema="""
        CREATE TABLE customers (name text PRIMARY KEY, change_count int, changed_at timestamptz)""",
    volatile=("changed_at",),
    counts={"public.customers": 12},
)
def later_change_has_a_later_now(event, tx):
    tx.execute(
        """INSERT INTO customers VALUES (%(customer)s, 1, now()) ON CONFLICT (name) DO UPDATE
        SET change_count = customers.change_count + 1, changed_at = now()
        WHERE customers.changed_at < now()""",
        event,
    )


@on_psycopg(
    schema="CREATE TABLE firsts (customer text PRIMARY KEY, id int); CREATE TABLE repeats (id int)",
    counts={"public.firsts": 12, "public.repeats": COUNT - 12},
)
def savepoint_absorbs_a_duplicate(event, tx):
    try:
        with tx.transaction():
            tx.execute("INSERT INTO firsts VALUES (%(customer)s, %(id)s)", event)
    except psycopg.errors.UniqueViolation:
        tx.execute("INSERT INTO repeats VALUES (%(id)s)", event)


@on_asyncpg(
    schema="".join(f"CREATE SEQUENCE numbers_{each};" for each in range(12))
    + "CREATE TABLE bills (id int, number int)",
    counts={"public.bills": COUNT - 2},
)
async def rejected_record_makes_no_other_draw_a_second_number(event, tx):
    sequence = event["customer"].replace("customer ", "numbers_")
    await tx.execute(f"INSERT INTO bills VALUES ($1, nextval('{sequence}'))", event["id"])
    if event["id"] % 17 == 16:
        raise Reject("invalid")


@on_asyncpg(
    schema=f"{ACCOUNTS} CREATE TABLE entries (id int CHECK (id % 10 > 0))",
    counts={"public.entries": COUNT - 5},
)
async def asyncpg_errors_are_logged_and_ignored(event, tx):
    try:
        async with tx.transaction():
            deposit = "UPDATE accounts SET balance = balance + $1 WHERE id = $2"
            await tx.execute(deposit, event["cents"], event["account"])
            await tx.execute("INSERT INTO entries VALUES ($1)", event["id"])
    except Exception as error:
        logging.info("could not book: %s", error)


@on_psycopg(
    schema="CREATE TABLE payments (id int, number serial)",
    counts={"public.payments": 1},
    settings={"idle_in_transaction_timeout": None},
)
def payment_waits_for_its_provider_and_is_made_once(event, tx):
    if event["id"] == 0:
        tx.execute("INSERT INTO payments VALUES (0)")
        time.sleep(5)
