"""Everything between the site's models and the cluster."""

import logging
from smtplib import SMTPRecipientsRefused
from typing import Any

from django import db
from django.conf import settings
from django.core.mail import send_mail
from django.db.models.signals import post_delete, post_save
from django.dispatch import receiver

from board.models import Change, Job, Mailed, Search
from pubsub_cluster import CallerError, Client, DuplicateIdError, UndeliverableError, attr, search

NO_SUCH_ADDRESS = (b"5.1.1 ", b"5.1.2 ", b"5.1.3 ", b"5.1.6 ", b"5.1.10 ")  # other refusals may be our fault


@receiver([post_save, post_delete], sender=Job)
@receiver([post_save, post_delete], sender=Search)
def note_change(sender: type, instance: Job | Search, **_: Any) -> None:
    """A web request only takes a note, so it needs no cluster."""
    Change.objects.create(model=sender.__name__, row=instance.pk)


def create_queues(client: Client) -> None:
    """A mail is tried for about a day. Only a digest drops closed jobs, so instant mails have a short one."""
    once: dict[str, Any] = {"key": "id", "notify_once": True, "attempts_max": 13}
    client.queue_put("instant", owner_prefix="instant/", digest_s=1, **once)
    for rate, at in ("daily", "08:00"), ("weekly", "Mon 08:00"):
        client.queue_put(rate, owner_prefix=f"{rate}/", digest_at=at, time_zone=settings.TIME_ZONE, **once)


def relay(client: Client) -> None:
    """Pass on the changes. Run it in one process only, and again after an error."""
    while True:
        # The jobs are read first and published last, so that none overtakes a search saved before it.
        changes = list(Change.objects.filter(model="Job", refusal="").order_by("pk")[:500])
        jobs = Job.objects.in_bulk([change.row for change in changes])
        for change in Change.objects.filter(model="Search"):
            try:
                relay_search(client, change.row)
                change.delete()
            except CallerError as error:  # such as a quota. It is tried again, and holds up nobody else
                logging.error("The search %d is refused: %s", change.row, error)
        if not changes:
            return
        events = ({"id": change.row, **event_of(jobs.get(change.row))} for change in changes)
        for at, refusal in client.publish(events, strict=False).refused.items():
            logging.error("The job %d is refused: %s", changes[at].row, refusal)
            changes[at].refusal = str(refusal)  # it is set aside until the job's next change
            changes[at].save()
        sent = [change for change in changes if not change.refusal]
        Change.objects.filter(pk__in=[change.pk for change in sent]).delete()
        Change.objects.filter(row__in=[change.row for change in sent]).exclude(refusal="").delete()


def event_of(job: Job | None) -> dict[str, Any]:
    """A closed or deleted job matches no search, which takes it out of the waiting mails."""
    if job is None or not job.is_open:
        return {}
    return {"title": job.title, "text": job.text, "salary": job.salary, "listed": job.listed.timestamp()}


def relay_search(client: Client, id: int) -> None:
    """Subscribe a search for the jobs that were listed after it, or remove a deleted one."""
    if (one := Search.objects.filter(pk=id).first()) is None:
        client.unsubscribe_many([id])
        return
    rule = search(one.words, fields=["title", "text"], stemmed="english")
    rule &= attr("listed") >= one.saved.timestamp()
    if one.salary_min:
        rule &= attr("salary") >= one.salary_min
    options: dict[str, Any] = {"id": id, "owner": f"{one.rate}/{one.email}", "enabled": not one.is_paused}
    try:
        client.subscribe(rule, **options, replace=True)
    except DuplicateIdError:  # the rate or the address has changed, and a subscription keeps its owner
        client.unsubscribe(id)
        client.subscribe(rule, **options)


def mail(owner: str, items: list[Any]) -> None:
    """Send one digest; the handler for `queue_consume`.

    The site's tables have the last word. That covers a search that was paused meanwhile, a job that
    `QuerySet.update` has closed, a replayed dead letter, a repeat, and a job that a second search has found.
    """
    email = owner.partition("/")[2]
    active = {str(one.pk) for one in Search.objects.filter(email=email, is_paused=False)}
    found = [item.event["id"] for item in items if active.intersection(item.ids)]
    if not (
        jobs := Job.objects.filter(pk__in=found, is_open=True).exclude(mailed__email=email).order_by("pk")
    ):
        return
    try:
        send_mail("New jobs for you", "\n".join(job.title for job in jobs), None, [email])
    except SMTPRecipientsRefused as error:
        if all(code >= 500 and text.startswith(NO_SUCH_ADDRESS) for code, text in error.recipients.values()):
            raise UndeliverableError(str(error)) from error
        raise
    try:
        Mailed.objects.bulk_create([Mailed(email=email, job=job) for job in jobs], ignore_conflicts=True)
    except db.Error:  # a retry would send the mail again
        logging.exception("The mail to %s is sent, but not recorded", email)
