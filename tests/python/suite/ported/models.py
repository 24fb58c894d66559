from django.db import models


class Bill(models.Model):
    id = models.IntegerField(primary_key=True)
