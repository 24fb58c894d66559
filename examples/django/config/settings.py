import os

INSTALLED_APPS = ["tenure.django", "shop"]

# libpq reads the host, the user and the password from PGHOST, PGUSER and PGPASSWORD.
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ.get("PGDATABASE", "shop"),
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

TENURE_SERVICE = "shop.consumers.service"
ORDERS_TOPIC = os.environ.get("ORDERS_TOPIC", "orders")

LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "INFO"},
}
