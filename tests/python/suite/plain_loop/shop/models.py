import pghistory
import pgtrigger
import reversion
from django.db import models, transaction
from django.db.models.signals import post_save
from django.dispatch import receiver
from simple_history.models import HistoricalRecords


class Bill(models.Model):
    id = models.IntegerField(primary_key=True)


class Receipt(models.Model):
    id = models.IntegerField(primary_key=True)


class Account(models.Model):
    id = models.IntegerField(primary_key=True)
    balance = models.IntegerField()

    class Meta:
        db_table = "accounts"


class Balance(models.Model):
    customer = models.TextField(primary_key=True)
    cents = models.IntegerField(default=0)

    class Meta:
        abstract = True


class Customer(Balance):
    pass


@pghistory.track()
class Tracked(Balance):
    pass


class Historical(Balance):
    history = HistoricalRecords()


@reversion.register()
class Revised(Balance):
    pass


class Protected(models.Model):
    id = models.IntegerField(primary_key=True)

    class Meta:
        triggers = (pgtrigger.Protect(name="keep", operation=pgtrigger.Delete),)


class Order(models.Model):
    id = models.IntegerField(primary_key=True)
    customer = models.TextField()
    # The customer's earlier orders that had been confirmed.
    confirmed_count = models.IntegerField()
    is_confirmed = models.BooleanField(default=False)


@receiver(post_save, sender=Order)
def confirm(instance, **_):
    orders = Order.objects.filter(id=instance.id)
    transaction.on_commit(lambda: orders.update(is_confirmed=True))
