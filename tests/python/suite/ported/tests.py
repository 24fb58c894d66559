import tenure.django
import tenure.testing
from django.db import connection
from django.test import TestCase, TransactionTestCase

from .models import Bill

service, notified = tenure.Service("billing"), []
service.publishes("invoices")


def create_bill(number):
    Bill.objects.create(id=number)
    service.publish(connection, "invoices", "c3", number)


@service.on("orders")
def bill(order: tenure.Message[int], tx: tenure.django.Connection):
    create_bill(order.value)
    tenure.after_commit(lambda: notified.append(order.value))


def drill():
    return tenure.testing.Drill("default").send("orders", 3)


class InTransaction(TestCase):
    refusal = r"TransactionTestCase or pytest.mark.django_db\(transaction=True\)"

    def test_code_that_publishes_needs_no_change_of_its_test(self):
        create_bill(1)
        self.assertEqual(Bill.objects.count(), 1)

    def test_handler_is_called_directly(self):
        create_bill(1)
        with tenure.testing.Capture(connection) as capture:
            bill(tenure.Message(2), connection)

        self.assertEqual([record.value for record in capture.published], [b"2"])
        self.assertIn(2, notified)

    def test_drill_is_refused(self):
        with self.assertRaisesRegex(tenure.Error, self.refusal):
            drill().run(service)

    async def test_drill_is_refused_in_an_async_test(self):
        with self.assertRaisesRegex(tenure.Error, self.refusal):
            await drill().run_async(service)


class Committing(TransactionTestCase):
    def test_drill_passes(self):
        drill().expect_published("invoices", "c3|3").run(service)
        self.assertEqual(Bill.objects.count(), 1)
