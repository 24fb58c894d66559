"""Creates the outbox, so that code can publish in a database on which no service has started."""

from typing import Any

from django.db import migrations

from tenure.django._install import install_outbox


def install(_apps: object, schema_editor: Any) -> None:
    install_outbox(schema_editor.connection.alias)


class Migration(migrations.Migration):
    # The reverse drops nothing: the outbox may hold records, and a service may be using it.
    operations = (migrations.RunPython(install, migrations.RunPython.noop),)
