"""The site's tables."""

from django.db import models
from django.urls import reverse


class Submitted(models.Model):
    """A row that a form creates. `submission` names the request, so that a double click creates one row."""

    submission = models.CharField(max_length=64, unique=True, null=True, editable=False)

    class Meta:
        abstract = True


class Job(Submitted):
    title = models.CharField(max_length=200)
    text = models.TextField(max_length=10_000, blank=True)
    salary = models.PositiveIntegerField(null=True, blank=True)
    is_open = models.BooleanField(default=True)

    def get_absolute_url(self) -> str:
        return reverse("job", args=[self.pk])


class Search(Submitted):
    email = models.EmailField()
    words = models.CharField(max_length=200, blank=True)
    salary_min = models.PositiveIntegerField("lowest salary", null=True, blank=True)
    rate = models.CharField(choices={one: one for one in ("instant", "daily", "weekly")}, default="instant")
    is_paused = models.BooleanField(default=False)


class Change(models.Model):
    """A job or search that was saved or deleted, and that the cluster has yet to hear of."""

    model = models.CharField()
    row = models.BigIntegerField()
    refusal = models.TextField(default="")  # why the cluster has refused the job
