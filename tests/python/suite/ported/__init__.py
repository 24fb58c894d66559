"""A Django project with a consumer, its old command and its tests."""
