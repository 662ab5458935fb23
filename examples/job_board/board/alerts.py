"""Everything between the site's models and the cluster."""

import logging
from datetime import timedelta
from smtplib import SMTPRecipientsRefused
from typing import Any

from django import db
from django.conf import settings
from django.core.mail import send_mail
from django.db import transaction
from django.db.models import Q
from django.db.models.signals import post_delete, post_save
from django.dispatch import receiver
from django.utils import timezone

from board.models import Change, Job, Mailed, Search
from pubsub_cluster import CallerError, Client, DuplicateIdError, Engine, UndeliverableError, attr, search

NO_SUCH_ADDRESS = (b"5.1.1 ", b"5.1.2 ", b"5.1.3 ", b"5.1.6 ", b"5.1.10 ")  # other refusals may be our fault
CLAIM_TIME_MAX = timedelta(minutes=10)  # far longer than sending a mail can take
WAITING_TIME_MAX = timedelta(days=9)  # a week for the digest, and a day or so for its retries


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


def rule_of(words: str) -> Any:
    """Return the rule for what a user has typed into the search box."""
    return search(words, fields=["title", "text"], stemmed="english")


def warnings_of(words: str) -> list[str]:
    """Say where a search may not mean what was intended. An `Engine` needs no cluster for that."""
    return [one.message for one in Engine().subscribe(rule_of(words)).warnings if one.code == "search_syntax"]


def relay_search(client: Client, id: int) -> None:
    """Subscribe a search for the jobs that were listed after it, or remove a deleted one."""
    if (one := Search.objects.filter(pk=id).first()) is None:
        client.unsubscribe_many([id])
        return
    rule = rule_of(one.words) & (attr("listed") >= one.saved.timestamp())
    if one.salary_min:
        rule &= attr("salary") >= one.salary_min
    options: dict[str, Any] = {"id": id, "owner": f"{one.rate}/{one.email}", "enabled": not one.is_paused}
    try:
        client.subscribe(rule, **options, replace=True)
    except DuplicateIdError:  # the rate or the address has changed, and a subscription keeps its owner
        # The jobs that wait for the old owner leave with its subscription, so they are published again.
        recent = Job.objects.filter(
            is_open=True, listed__gte=max(one.saved, timezone.now() - WAITING_TIME_MAX)
        )
        Change.objects.bulk_create(Change(model="Job", row=job.pk) for job in recent)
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
    if not (jobs := claim(owner, email.lower(), found)):
        return
    claims = Mailed.objects.filter(email=email.lower(), job__in=jobs, claimed_by=owner)
    body = "\n\n".join(f"{job.title}\n{settings.SITE_URL}{job.get_absolute_url()}" for job in jobs)
    try:
        send_mail("New jobs for you", body, None, [email])
    except Exception as error:
        claims.delete()
        if isinstance(error, SMTPRecipientsRefused) and all(
            code >= 500 and text.startswith(NO_SUCH_ADDRESS) for code, text in error.recipients.values()
        ):
            raise UndeliverableError(str(error)) from error
        raise
    try:
        claims.update(claimed_by="")
    except db.Error:  # a retry would send the mail again
        logging.exception("The mail to %s is sent, but not recorded", email)


@transaction.atomic
def claim(owner: str, email: str, job_ids: list[int]) -> list[Job]:
    """Reserve and return those of some jobs that are open, and new to an address.

    If another mailer is sending one of them to the address, the constraint of `Mailed` raises. The queue then
    tries this digest again a little later, when that mail has been sent or has failed.
    """
    mailed = Mailed.objects.filter(email__iexact=email, job__in=job_ids)
    # A queue gives an owner to one mailer at a time, so a claim of the same owner is that of a dead mailer.
    is_abandoned = Q(claimed_by=owner) | Q(claimed_at__lt=timezone.now() - CLAIM_TIME_MAX)
    mailed.exclude(claimed_by="").filter(is_abandoned).delete()
    sent = mailed.filter(claimed_by="").values("job")
    jobs = list(Job.objects.filter(pk__in=job_ids, is_open=True).exclude(pk__in=sent).order_by("pk"))
    Mailed.objects.bulk_create(Mailed(email=email, job=job, claimed_by=owner) for job in jobs)
    return jobs
