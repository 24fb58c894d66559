"""Django, and libraries that keep state in its connection or transaction."""

import logging
import multiprocessing
from contextlib import contextmanager, nullcontext
from functools import partial
from unittest.mock import patch

from .case import ACCOUNTS, COUNT
from .project import create, on_django

# These need the settings.
# isort: split
import pghistory
import pgtrigger
import reversion
from cacheops.transaction import AtomicMixIn, queue_when_in_transaction
from cacheops.utils import monkey_mix
from django.contrib.contenttypes.models import ContentType
from django.db import DatabaseError, connection, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import F
from django_tenants.utils import schema_context
from pghistory.models import Context
from tenure import Reject

from .shop import models

USERS = "contenttypes.ContentType", "auth.Permission", "auth.Group", "auth.User"


def create_in_each_schema():
    for schema in "acme", "globex", "public":
        with schema_context(schema):
            connection.cursor().execute(f"CREATE SCHEMA IF NOT EXISTS {schema}")
            create("shop.Bill", "shop.Receipt")


on_tenants = partial(
    on_django,
    create_in_each_schema,
    engine="django_tenants.postgresql_backend",
    counts={"acme.shop_receipt": 24, "globex.shop_receipt": 12, "public.shop_receipt": 12},
)


def bill(event):
    models.Bill.objects.create(id=event["id"])
    transaction.on_commit(lambda: models.Receipt.objects.create(id=event["id"]))


@on_tenants()
def tenant_applies_to_a_commit_callback(event):
    connection.set_schema(event["tenant"] or "public")
    bill(event)


@on_tenants(django_settings={"TENANT_LIMIT_SET_CALLS": True})
def tenant_is_set_only_when_it_changes(event):
    if connection.schema_name != (schema := event["tenant"] or "public"):
        connection.set_schema(schema, include_public=False)
    bill(event)


@on_tenants(django_settings={"TENANT_LIMIT_SET_CALLS": True})
def tenant_is_set_by_a_context_manager(event):
    with schema_context(event["tenant"] or "public"):
        models.Bill.objects.create(id=event["id"])
        models.Receipt.objects.create(id=event["id"])


def deposit(model, event):
    balance = model.objects.filter(customer=event["customer"]).first()
    balance = balance or model(customer=event["customer"])
    balance.cents += event["cents"]
    balance.save()


class PrimaryReplicaRouter:
    def db_for_read(self, model, **hints):
        return "replica"

    def db_for_write(self, model, **hints):
        return "default"


@on_django(
    partial(create, "shop.Customer"),
    aliases=("default", "replica"),
    django_settings={"DATABASE_ROUTERS": [PrimaryReplicaRouter()]},
    counts={"public.shop_customer": 12},
)
def router_reads_from_a_replica(event):
    deposit(models.Customer, event)


@on_django(partial(create, "shop.Bill"), schema=ACCOUNTS, counts={"public.shop_bill": COUNT})
def errors_around_atomic_are_logged_and_ignored(event):
    try:
        with transaction.atomic():
            models.Bill.objects.create(id=event["id"])
            account = models.Account.objects.filter(id=event["account"])
            account.update(balance=F("balance") + event["cents"])
    except Exception as error:
        logging.error("could not book: %s", error)


@on_django(partial(create, "shop.Order"), counts={"public.shop_order": COUNT})
def callback_of_a_signal_precedes_the_next_record(event):
    confirmed = models.Order.objects.filter(customer=event["customer"], is_confirmed=True)
    models.Order.objects.create(
        id=event["id"], customer=event["customer"], confirmed_count=confirmed.count()
    )


STEPS = "CREATE TABLE steps (id serial, event int, name text);"
ORDERED_STEPS = f"""{STEPS} CREATE VIEW ordered AS
    SELECT event, string_agg(name, ', ' ORDER BY id) FROM steps GROUP BY 1"""


def note_step(event, name):
    connection.cursor().execute("INSERT INTO steps VALUES (DEFAULT, %s, %s)", [event["id"], name])


@contextmanager
def with_cacheops():
    """Wraps `atomic` as the library does when Django starts, but for one case only."""
    atomic = transaction.Atomic
    with patch.multiple(atomic, __enter__=atomic.__enter__, __exit__=atomic.__exit__):
        monkey_mix(atomic, AtomicMixIn)
        yield
    del atomic._no_monkey


@queue_when_in_transaction
def invalidate(event, using):
    note_step(event, "invalidated")


def call_back_in_steps(event):
    def fail():
        raise Reject("the record has committed already")

    note_step(event, "handled")
    invalidate(event, using="default")
    transaction.on_commit(fail, robust=True)
    transaction.on_commit(lambda: note_step(event, "first"))
    if event["id"] % 4 == 1:
        transaction.on_commit(fail)
    transaction.on_commit(lambda: note_step(event, "last"))
    if event["id"] % 16 == 2:
        raise Reject("invalid")


on_cacheops = partial(
    on_django,
    lambda: None,
    patches=with_cacheops,
    schema=ORDERED_STEPS,
    volatile=("id",),
    counts={"public.steps": 4 * (COUNT - 3) - COUNT // 4},
)
cacheops_keeps_commit_callbacks = on_cacheops()(call_back_in_steps)
cacheops_keeps_commit_callbacks_of_shared_transactions = on_cacheops(shares=True)(
    call_back_in_steps
)


def doubled_by_the_database(number):
    with connection.cursor() as cursor:
        cursor.execute("SELECT 2 * %s", [number])
        return cursor.fetchone()[0]


@on_django(
    lambda: None,
    around_event=nullcontext,
    schema=STEPS,
    volatile=("id",),
    counts={"public.steps": 1},
)
def forked_children_read_on_their_own_connections(event):
    """The plain loop is in autocommit, because closing a connection would break its `atomic`."""
    if event["id"] == COUNT - 1:
        connections.close_all()
        with multiprocessing.get_context("fork").Pool(2) as pool:
            note_step(event, str(pool.map(doubled_by_the_database, range(20))))


def with_step_before_commit():
    commit = BaseDatabaseWrapper._commit

    def write_and_commit(database):
        if event := vars(database).pop("pending_event", None):
            note_step(event, "committing")
        commit(database)

    return patch.object(BaseDatabaseWrapper, "_commit", write_and_commit)


@on_django(
    lambda: None,
    patches=with_step_before_commit,
    schema=f"{STEPS} CREATE VIEW commits AS SELECT min(event) FROM steps GROUP BY xmin::text",
    volatile=("id",),
    counts={"public.steps": 2 * COUNT, "public.commits": COUNT},
)
def wrapper_of_the_commit_writes_in_the_transaction(event):
    note_step(event, "handled")
    connection.pending_event = event


def create_tracked():
    create("pghistory.Context", "shop.Tracked", "shop.TrackedEvent")
    Context.install_pgh_attach_context_func()
    pgtrigger.install("shop.Tracked:insert_insert", "shop.Tracked:update_update")
    connection.cursor().execute(
        """CREATE VIEW changes AS SELECT customer, cents, metadata
        FROM shop_trackedevent LEFT JOIN pghistory_context ON id = pgh_context_id"""
    )


@on_django(
    create_tracked,
    volatile=("id", "created_at", "updated_at", "pgh_id", "pgh_created_at", "pgh_context_id"),
    counts={"public.changes": COUNT, "public.pghistory_context": 36},
)
def pghistory_attaches_the_context_of_its_record(event):
    if not event["tenant"]:
        return deposit(models.Tracked, event)
    with pghistory.context(event=event["id"], tenant=event["tenant"]):
        deposit(models.Tracked, event)


def create_protected():
    create("shop.Protected")
    pgtrigger.install("shop.Protected:keep")


@on_django(create_protected, counts={"public.shop_protected": 12})
def pgtrigger_is_ignored_for_some_records(event):
    row = models.Protected.objects.create(id=event["id"])
    if event["tenant"]:
        with pgtrigger.ignore("shop.Protected:keep"):
            return row.delete()

    try:
        with transaction.atomic():
            row.delete()
    except DatabaseError as error:
        logging.info("could not delete: %s", error)


@on_django(
    partial(create, *USERS, "shop.Historical", "shop.HistoricalHistorical"),
    volatile=("history_id", "history_date"),
    counts={"public.shop_historicalhistorical": COUNT},
)
def simple_history_records_each_change(event):
    deposit(models.Historical, event)


def create_revised():
    create(*USERS, "reversion.Revision", "reversion.Version", "shop.Revised")
    ContentType.objects.get_for_model(models.Revised)
    connection.cursor().execute(
        """CREATE VIEW changes AS SELECT comment, serialized_data
        FROM reversion_version JOIN reversion_revision ON revision_id = reversion_revision.id"""
    )


@on_django(
    create_revised,
    volatile=("id", "revision_id", "date_created"),
    counts={"public.changes": COUNT},
)
def reversion_makes_a_revision_for_each_record(event):
    with reversion.create_revision():
        deposit(models.Revised, event)
        reversion.set_comment(f"event {event['id']}")
