from django.db import models


class Bill(models.Model):
    order_number = models.IntegerField()
    customer = models.TextField()
    amount = models.DecimalField(max_digits=20, decimal_places=2)


class OutboxEvent(models.Model):
    order_number = models.IntegerField()
