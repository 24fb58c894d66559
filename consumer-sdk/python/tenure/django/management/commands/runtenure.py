"""`manage.py runtenure`."""

from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import connections
from django.utils.module_loading import import_string

from tenure import Error, Service


class Command(BaseCommand):
    help = "Runs a Tenure service until SIGTERM or SIGINT."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "service",
            nargs="?",
            help="Dotted path of the service. Default: the setting TENURE_SERVICE.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        path = options["service"] or getattr(settings, "TENURE_SERVICE", None)
        if not path:
            raise CommandError(
                "name the service, such as shop.consumers.service, or set TENURE_SERVICE"
            )

        service = import_string(path)
        if not isinstance(service, Service):
            raise CommandError(f"{path} is a {type(service).__name__}, not a tenure.Service")

        # Handlers run in other threads, so this thread's connections would stay idle.
        connections.close_all()
        try:
            service.run()
        except Error as error:
            raise CommandError(error) from None
