import json
import os

INSTALLED_APPS = ["ported", "tenure.django"]
DATABASES = {"default": json.loads(os.environ["DATABASE"])}
