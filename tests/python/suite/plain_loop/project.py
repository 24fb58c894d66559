"""Sets up Django, and makes cases of functions that use its ORM."""

from contextlib import contextmanager, nullcontext, suppress

import django
import tenure.django
from django.apps import apps
from django.conf import settings
from django.db import connection, connections, transaction
from django.test import override_settings
from psycopg.conninfo import conninfo_to_dict
from tenure import Message, Reject

from .case import Application, Case

POSTGRES = "django.db.backends.postgresql"

settings.configure(
    DATABASES={"default": {"ENGINE": POSTGRES, "NAME": "unused"}},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=[
        *("django.contrib.auth", "django.contrib.contenttypes"),
        *("pghistory", "pgtrigger", "reversion", "simple_history"),
        "plain_loop.shop",
    ],
)
django.setup()


def on_django(
    prepare,
    engine=POSTGRES,
    aliases=("default",),
    django_settings=None,
    patches=nullcontext,
    around_event=transaction.atomic,
    **fields,
):
    """`prepare` creates the tables, and `patches` surrounds a run. Aliases name one database."""

    def define(handle):
        def handler(event: Message[dict], tx: tenure.django.Connection):
            handle(event.value)

        def loop(events):
            for event in events:
                with suppress(Reject), around_event():
                    handle(event)

        @contextmanager
        def application(db):
            options = conninfo_to_dict(db.url)
            database = {"ENGINE": engine, "NAME": options.pop("dbname"), "OPTIONS": options}
            disconnect()
            connections.settings = connections.configure_settings(
                {alias: dict(database) for alias in aliases}
            )

            with override_settings(**django_settings or {}), patches():
                prepare()
                yield Application(loop, handler, {})
            disconnect()

        return Case(application, **fields)

    return define


def create(*labels):
    with connection.schema_editor() as editor:
        for label in labels:
            editor.create_model(apps.get_model(label))


def disconnect():
    apps.get_model("contenttypes.ContentType").objects.clear_cache()
    for each in connections.all(initialized_only=True):
        each.close()
        del connections[each.alias]
