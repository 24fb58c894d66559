"""The application's configuration."""

from django.apps import AppConfig, apps
from django.db.models.signals import post_migrate

from ._install import install_for_tests


class TenureConfig(AppConfig):
    name = "tenure.django"
    label = "tenure"

    def ready(self) -> None:
        # The signal is sent for each application that has models, and this one has none.
        if sender := next((app for app in apps.get_app_configs() if app.models_module), None):
            post_migrate.connect(install_for_tests, sender=sender)
