"""The application's configuration."""

from django.apps import AppConfig


class TenureConfig(AppConfig):
    name = "tenure.django"
    label = "tenure"
