from dataclasses import dataclass
from decimal import Decimal

import tenure
import tenure.django
from django.conf import settings

from .models import Bill


@dataclass
class Order:
    number: int
    customer: str
    amount: Decimal


service = tenure.Service.from_env("django-billing", call_deadline="1m")


@service.on(settings.ORDERS_TOPIC)
def bill(message: tenure.Message[Order], tx: tenure.django.Connection) -> None:
    order = message.value
    if order.amount < 0:
        raise tenure.Reject("the amount is negative")

    Bill.objects.create(order_number=order.number, customer=order.customer, amount=order.amount)
