"""Everything between the site's models and the cluster."""

import logging
from collections.abc import Sequence
from itertools import batched, groupby
from smtplib import SMTPRecipientsRefused
from typing import Any

from django.conf import settings
from django.core.mail import send_mail
from django.db.models.signals import post_delete, post_save
from django.dispatch import receiver

from board.models import Change, Job, Search
from pubsub_cluster import (
    CallerError,
    Client,
    Condition,
    DuplicateIdError,
    Engine,
    UndeliverableError,
    attr,
    search,
)

NO_SUCH_ADDRESS = (b"5.1.1 ", b"5.1.2 ", b"5.1.3 ", b"5.1.6 ", b"5.1.10 ")  # other refusals may be our fault


@receiver([post_save, post_delete], sender=Job)
@receiver([post_save, post_delete], sender=Search)
def note_change(sender: type, instance: Job | Search, **_: Any) -> None:
    """A web request only takes a note, so it needs no cluster."""
    Change.objects.create(model=sender.__name__, row=instance.pk)


def create_queues(client: Client) -> None:
    """A mail is tried for about a day. Only a digest drops closed jobs, so instant mails have a short one."""
    client.queue_put("instant", key="job", notify_new=True, attempts_max=13, digest_s=1)
    zone = settings.TIME_ZONE
    for rate, at in ("daily", "08:00"), ("weekly", "Mon 08:00"):
        client.queue_put(rate, key="job", notify_new=True, attempts_max=13, digest_at=at, time_zone=zone)


def relay(client: Client) -> None:
    """Pass on the changes in their order, which decides what is new to a search. Run it in one process."""
    for model, changes in groupby(Change.objects.filter(refusal="").order_by("pk"), lambda one: one.model):
        if model == "Job":
            for batch in batched(changes, 500, strict=False):
                publish(client, batch)
            continue
        for change in changes:
            try:
                subscribe(client, change.row)
                change.delete()
            except CallerError as error:  # such as a quota. It is tried again, and holds up nobody else
                logging.error("The search %d is refused: %s", change.row, error)


def publish(client: Client, changes: Sequence[Change]) -> None:
    """Publish changed jobs. A closed or deleted one has only its key, and so leaves the waiting mails."""
    jobs = Job.objects.filter(pk__in=[change.row for change in changes], is_open=True)
    fields = {job.pk: {"title": job.title, "text": job.text, "salary": job.salary} for job in jobs}
    events = ({"job": change.row, **fields.get(change.row, {})} for change in changes)
    for at, refusal in client.publish(events, strict=False).refused.items():
        logging.error("The job %d is refused: %s", changes[at].row, refusal)
        changes[at].refusal = str(refusal)  # it is set aside until the job's next change
        changes[at].save()
    sent = [change for change in changes if not change.refusal]
    Change.objects.filter(pk__in=[change.pk for change in sent]).delete()
    Change.objects.filter(row__in=[change.row for change in sent]).exclude(refusal="").delete()


def rule_of(words: str) -> Condition:
    """Return the rule for what a user has typed into the search box."""
    return search(words, fields=["title", "text"], stemmed="english")


def warnings_of(words: str) -> list[str]:
    """Say where a search may not mean what was intended. An `Engine` needs no cluster for that."""
    return [one.message for one in Engine().subscribe(rule_of(words)).warnings if one.code == "search_syntax"]


def subscribe(client: Client, pk: int) -> None:
    """Create, edit, move, pause, resume or remove a search's subscription."""
    if (one := Search.objects.filter(pk=pk).first()) is None:
        client.unsubscribe_many([pk])
        return
    rule = rule_of(one.words) & attr("title").exists()  # an empty search box alone would match closed jobs
    if one.salary_min:
        rule &= attr("salary") >= one.salary_min
    try:
        owner, is_on = one.email.lower(), not one.is_paused
        client.subscribe(rule, id=pk, owner=owner, queue=one.rate, enabled=is_on, replace=True)
    except DuplicateIdError:  # the search has another address, which starts afresh
        client.unsubscribe(pk)
        subscribe(client, pk)


def mail(email: str, items: list[Any]) -> None:
    """Send one digest, without the jobs whose closing the cluster has not heard of."""
    jobs = Job.objects.filter(pk__in=[item.event["job"] for item in items], is_open=True).order_by("pk")
    if not jobs:
        return
    body = "\n\n".join(f"{job.title}\n{settings.SITE_URL}{job.get_absolute_url()}" for job in jobs)
    try:
        send_mail("New jobs for you", body, None, [email])
    except SMTPRecipientsRefused as error:
        if all(code >= 500 and text.startswith(NO_SUCH_ADDRESS) for code, text in error.recipients.values()):
            raise UndeliverableError(str(error)) from error
        raise
