from django.conf import settings
from django.test import TransactionTestCase
from tenure.testing import Drill

from .consumers import service
from .models import Bill


class BillingTests(TransactionTestCase):
    def test_order_is_billed_once(self) -> None:
        order = {"number": 1, "customer": "c3", "amount": "12.50"}
        Drill("default").send(settings.ORDERS_TOPIC, order).run(service)

        self.assertEqual(Bill.objects.count(), 1)
