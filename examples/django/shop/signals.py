import logging
from functools import partial
from typing import Any

from django.db import transaction
from django.db.models.signals import post_save
from django.dispatch import receiver

from .models import Bill, OutboxEvent

logger = logging.getLogger(__name__)


@receiver(post_save, sender=Bill)
def announce_bill(instance: Bill, created: bool, **kwargs: Any) -> None:
    if created:
        OutboxEvent.objects.create(order_number=instance.order_number)
        transaction.on_commit(partial(send_receipt, instance))


def send_receipt(bill: Bill) -> None:
    logger.info("sent the receipt of order %d", bill.order_number)
