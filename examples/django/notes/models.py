"""The database tables."""

from django.db import models


class Note(models.Model):
    """A text whose word count is empty until the worker has processed it."""

    id = models.BigAutoField(primary_key=True)
    text = models.TextField()
    words = models.IntegerField(null=True)
