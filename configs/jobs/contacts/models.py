"""The tables of the site."""

from django.db import models


class Contact(models.Model):
    """A person. A job fills in the `company`."""

    email = models.EmailField(unique=True)
    company = models.TextField(default="")
    enriched_at = models.DateTimeField(null=True)


class DailyReport(models.Model):
    """The number of contacts that got their company on one day."""

    day = models.DateField(unique=True)
    enriched = models.IntegerField()
