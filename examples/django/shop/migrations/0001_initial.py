from django.db import migrations, models


def primary_key() -> tuple[str, models.BigAutoField]:
    options = {"auto_created": True, "serialize": False, "verbose_name": "ID"}
    return "id", models.BigAutoField(primary_key=True, **options)


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="Bill",
            fields=[
                primary_key(),
                ("order_number", models.IntegerField()),
                ("customer", models.TextField()),
                ("amount", models.DecimalField(decimal_places=2, max_digits=20)),
            ],
        ),
        migrations.CreateModel(
            name="OutboxEvent",
            fields=[primary_key(), ("order_number", models.IntegerField())],
        ),
    )
