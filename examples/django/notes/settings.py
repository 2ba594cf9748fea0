"""The Django settings. The database password comes from PGPASSWORD."""

import os

SECRET_KEY = os.environ["SECRET_KEY"]
ALLOWED_HOSTS = [os.environ["DOMAIN"]]
INSTALLED_APPS = ["notes"]
ROOT_URLCONF = "notes.urls"
TIME_ZONE = "UTC"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "db", "NAME": "notes", "USER": "notes"}}
