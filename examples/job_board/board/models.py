"""The site's tables."""

from django.db import models
from django.urls import reverse

RATES = {"instant": "at once", "daily": "daily at 08:00", "weekly": "on Mondays at 08:00"}


class Job(models.Model):
    title = models.CharField(max_length=200)
    text = models.TextField(max_length=10_000, blank=True)
    salary = models.PositiveIntegerField(null=True, blank=True)
    is_open = models.BooleanField(default=True)

    def get_absolute_url(self) -> str:
        return reverse("job", args=[self.pk])


class Search(models.Model):
    email = models.EmailField()
    words = models.CharField(max_length=200, blank=True)
    salary_min = models.PositiveIntegerField("lowest salary", null=True, blank=True)
    rate = models.CharField(choices=RATES, default="instant")
    is_paused = models.BooleanField(default=False)


class Change(models.Model):
    """A job or search that was saved or deleted, and that the cluster has yet to hear of."""

    model = models.CharField()
    row = models.BigIntegerField()
    refusal = models.TextField(default="")  # why the cluster has refused the job
