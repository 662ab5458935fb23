"""What users get in their inbox. `client`, `db` and `mailoutbox` are fixtures of pytest-django."""

from contextlib import nullcontext
from datetime import timedelta
from smtplib import SMTPRecipientsRefused
from unittest.mock import patch

import pytest
from django.core.management import call_command
from django.db import OperationalError

from board import alerts
from board.forms import JobForm
from board.management.commands import relay
from board.models import Change, Job, Search

SECOND, DAY = timedelta(seconds=1), timedelta(days=1)
ANN = "ann@example.com"


@pytest.fixture
def mails_after(db, pubsub_client, pubsub_clock, mailoutbox):
    """Return a function that relays, lets time pass, and returns the new mails."""

    def mails_after(time):
        alerts.relay(pubsub_client)
        pubsub_clock.advance(time)
        mailoutbox.clear()
        for rate in "instant", "daily", "weekly":
            pubsub_client.queue_consume(rate, alerts.mail, wait_s=0)
        return sorted((mail.to[0], mail.body.splitlines()[::3]) for mail in mailoutbox)

    alerts.create_queues(pubsub_client)
    return mails_after


def save_search(words="python", rate="daily", email=ANN):
    return Search.objects.create(email=email, words=words, rate=rate)


def edit(row, **fields):
    vars(row).update(fields)
    row.save()


def test_the_forms_lead_to_a_mail_with_the_new_jobs_that_fit(client, mails_after):
    client.post("/jobs/new", {"title": "Old Python job", "salary": 90})
    search = {"email": "ann@example.com", "words": "python -senior", "salary_min": 50, "rate": "weekly"}
    client.post("/searches/new", search)
    for title, salary in ("Python developer", 60), ("Senior Python developer", 90), ("Python intern", 20):
        client.post("/jobs/new", {"title": title, "salary": salary})
    assert mails_after(7 * DAY) == [(ANN, ["Python developer"])]
    assert mails_after(7 * DAY) == []


def test_an_invalid_search_is_shown_again_and_not_saved(client, db):
    assert "valid email" in client.post("/searches/new", {"email": "ann", "rate": "daily"}).text
    assert not Search.objects.exists()


def test_a_salary_is_read_as_it_was_meant_or_refused():
    def read(text):
        form = JobForm({"title": "Cook", "salary": text})
        return form.cleaned_data["salary"] if form.is_valid() else "refused"

    assert {read(text) for text in ("60000", "60k", " 60 K", "60.000", "60,000", "60 000")} == {60_000}
    assert [read(text) for text in ("62,5k", "1.250.000", "")] == [62_500, 1_250_000, None]
    assert {read(text) for text in ("60.5", "60-70k", "1,000.000", "-1", "9" * 30)} == {"refused"}


def test_an_edited_job_is_mailed_with_a_link_to_its_page(client, mails_after, mailoutbox):
    search, job = save_search("cook"), Job.objects.create(title="Developer")
    client.post(f"/searches/{search.pk}/edit", {"email": search.email, "words": "python", "rate": "daily"})
    client.post(f"/jobs/{job.pk}/edit", {"title": "Python developer"})
    assert mails_after(DAY) == [(ANN, ["Python developer"])]
    assert "Python developer" in client.get(mailoutbox[0].body.splitlines()[1]).text


def test_an_address_gets_one_mail_however_it_is_spelled(mails_after):
    save_search("pilot", email="Bob@example.com"), save_search("cargo", email="bob@example.com")
    Job.objects.create(title="Pilot cargo"), Job.objects.create(title="Cargo clerk")
    assert mails_after(DAY) == [("bob@example.com", ["Pilot cargo", "Cargo clerk"])]


def test_a_closed_job_matches_no_empty_search(pubsub_client, mails_after):
    save_search("")
    job = Job.objects.create(title="Python")
    alerts.relay(pubsub_client)
    edit(job, is_open=False)
    alerts.relay(pubsub_client)
    assert not pubsub_client.queue_waiting("daily")


@pytest.mark.parametrize("rate", ["instant", "daily"])
def test_a_closed_or_deleted_job_is_not_mailed(client, pubsub_client, mails_after, rate):
    save_search(rate=rate)
    closed, deleted, in_bulk, _ = (Job.objects.create(title=f"Python {n}") for n in range(4))
    alerts.relay(pubsub_client)
    client.post(f"/jobs/{closed.pk}/close")
    deleted.delete()
    Job.objects.filter(pk=in_bulk.pk).update(is_open=False)
    assert mails_after(DAY) == [(ANN, ["Python 3"])]


@pytest.mark.parametrize("button", ["pause", "delete"])
def test_a_search_that_is_switched_off_in_the_evening_is_silent(client, pubsub_client, mails_after, button):
    search = save_search()
    Job.objects.create(title="Python developer")
    alerts.relay(pubsub_client)
    client.post(f"/searches/{search.pk}", {button: ""})
    assert mails_after(DAY) == []


def test_a_replayed_dead_letter_has_no_job_that_was_closed_meanwhile(client, pubsub_client, mails_after):
    save_search()
    closed, _ = (Job.objects.create(title=f"Python {n}") for n in range(2))
    with patch.object(alerts, "send_mail", side_effect=ConnectionRefusedError):
        while pubsub_client.queue_get("daily")["dead_letters"] < 2:
            mails_after(DAY)
    client.post(f"/jobs/{closed.pk}/close")
    pubsub_client.queue_replay("daily")
    assert mails_after(DAY) == [(ANN, ["Python 1"])]


@pytest.mark.parametrize("text_bytes", [2 << 20, 5 << 20])  # too long for a string, and for a batch
def test_a_refused_job_is_set_aside_until_it_is_repaired(mails_after, text_bytes):
    save_search()
    bad = Job.objects.create(title="Python bad", text="x" * text_bytes)
    Job.objects.create(title="Python good")
    assert mails_after(DAY) == [(ANN, ["Python good"])]
    assert [change.row for change in Change.objects.exclude(refusal="")] == [bad.pk]
    bad.text = ""
    bad.save()
    assert mails_after(DAY) == [(ANN, ["Python bad"])]
    assert not Change.objects.exists()


def test_a_waiting_job_goes_out_at_the_old_rate_and_later_ones_at_the_new(mails_after):
    search, job = save_search(rate="weekly"), Job.objects.create(title="Python 1")
    assert mails_after(SECOND) == []
    edit(search, rate="instant")
    Job.objects.create(title="Python 2")
    assert mails_after(SECOND) == [(ANN, ["Python 2"])]
    assert mails_after(7 * DAY) == [(ANN, ["Python 1"])]
    edit(job, text="Now remote.")
    assert mails_after(7 * DAY) == []


def test_a_waiting_job_outlasts_a_change_of_rate_during_a_pause(mails_after):
    search = save_search(rate="weekly")
    Job.objects.create(title="Python")
    for change in {"is_paused": True}, {"rate": "daily"}, {"is_paused": False}:
        assert mails_after(SECOND) == []
        edit(search, **change)
    assert mails_after(7 * DAY) == [(ANN, ["Python"])]
    assert mails_after(7 * DAY) == []


def test_a_job_that_is_edited_into_range_after_weeks_outlasts_a_change_of_rate(mails_after):
    search, job = save_search(rate="weekly"), Job.objects.create(title="Developer")
    assert mails_after(15 * DAY) == []
    edit(job, title="Python developer")
    assert mails_after(SECOND) == []
    edit(search, rate="daily")
    assert mails_after(7 * DAY) == [(ANN, ["Python developer"])]
    assert mails_after(7 * DAY) == []


def test_a_change_of_rate_takes_no_job_from_a_paused_search_of_another_user(mails_after):
    anns, bobs = save_search(rate="weekly"), save_search(rate="weekly", email="bob@example.com")
    Job.objects.create(title="Python")
    for search, change in (
        (bobs, {"is_paused": True}),
        (anns, {"rate": "daily"}),
        (bobs, {"is_paused": False}),
    ):
        assert mails_after(SECOND) == []
        edit(search, **change)
    assert mails_after(7 * DAY) == [(ANN, ["Python"]), ("bob@example.com", ["Python"])]


def test_a_change_of_rate_gives_others_no_job_from_a_pause_or_from_before_an_edit(mails_after):
    anns, bobs = save_search(rate="weekly"), save_search(email="bob@example.com")
    evas = save_search("cook", email="eva@example.com")
    edit(bobs, is_paused=True)
    job = Job.objects.create(title="Python")
    for row, change in (
        (bobs, {"is_paused": False}),
        (evas, {"words": "python"}),
        (anns, {"rate": "daily"}),
        (job, {"text": "Now remote."}),
    ):
        assert mails_after(SECOND) == []
        edit(row, **change)
    assert mails_after(7 * DAY) == [(ANN, ["Python"])]


def test_a_waiting_job_outlasts_its_edit_during_a_pause(mails_after):
    search, job = save_search(), Job.objects.create(title="Python develper")
    for row, change in (
        (search, {"is_paused": True}),
        (job, {"title": "Python developer"}),
        (search, {"is_paused": False}),
    ):
        assert mails_after(SECOND) == []
        edit(row, **change)
    assert mails_after(DAY) == [(ANN, ["Python developer"])]


def test_a_search_with_another_address_starts_afresh(mails_after):
    search = save_search()
    Job.objects.create(title="Python 1")
    assert mails_after(SECOND) == []
    edit(search, email="bob@example.com")
    Job.objects.create(title="Python 2")
    assert mails_after(DAY) == [("bob@example.com", ["Python 2"])]


def test_a_job_is_mailed_once_although_a_second_search_finds_it_later(mails_after):
    save_search("python"), save_search("remote")
    job = Job.objects.create(title="Python developer")
    assert len(mails_after(DAY)) == 1
    job.text = "Now remote."
    job.save()
    assert mails_after(DAY) == []


@pytest.mark.parametrize(
    ("reply", "is_retried"),
    [
        ((550, b"5.1.1 User unknown"), False),
        ((452, b"4.2.2 Mailbox full"), True),
        ((554, b"5.7.1 Relay access denied"), True),
        ((553, b"5.1.8 Sender address rejected"), True),
    ],
)
def test_only_an_unknown_address_is_not_tried_again(mails_after, reply, is_retried):
    save_search(rate="instant")
    Job.objects.create(title="Python")
    with patch.object(alerts, "send_mail", side_effect=SMTPRecipientsRefused({"ann": reply})):
        assert mails_after(SECOND) == []
    assert mails_after(timedelta(minutes=1)) == [(ANN, ["Python"])] * is_retried


def test_the_relay_outlasts_a_database_error(transactional_db, pubsub_client):
    with (
        patch.object(relay, "Client", return_value=nullcontext(pubsub_client)),
        patch.object(
            alerts, "relay", side_effect=[OperationalError("database is locked"), KeyboardInterrupt]
        ),
        pytest.raises(KeyboardInterrupt),
    ):
        call_command("relay")
