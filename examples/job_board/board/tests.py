"""What users get in their inbox. `client`, `db` and `settings` are fixtures of pytest-django."""

import email.policy
import socket
from contextlib import nullcontext
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from aiosmtpd.controller import Controller
from django.core.management import call_command
from django.db import OperationalError

from board import alerts
from board.forms import JobForm
from board.management.commands import relay
from board.models import Change, Job, Search

SECOND, DAY = timedelta(seconds=1), timedelta(days=1)
ANN, BOB = "ann@example.com", "bob@example.com"


class MailServer:
    """The handler of an SMTP server. It gives `refusal` to each recipient while that is set."""

    def __init__(self):
        self.mails, self.refusal = [], None

    async def handle_RCPT(self, server, session, envelope, address, options):
        envelope.rcpt_tos.append(address)
        return self.refusal or "250 OK"

    async def handle_DATA(self, server, session, envelope):
        body = email.message_from_bytes(envelope.content, policy=email.policy.default).get_content()
        self.mails.append((*envelope.rcpt_tos, body.splitlines()))
        return "250 OK"


@pytest.fixture
def smtp(settings):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        host, port = unused.getsockname()
    settings.MAILERS = {
        "default": {"BACKEND": "board.mail.SmtpBackend", "OPTIONS": {"host": host, "port": port}}
    }
    server = Controller(MailServer(), hostname=host, port=port, ready_timeout=60)
    server.start()
    yield server.handler
    server.stop()


@pytest.fixture
def mails_after(db, pubsub_client, pubsub_clock, smtp):
    """Return a function that relays, lets time pass, and returns the new mails."""

    def mails_after(time):
        alerts.relay(pubsub_client)
        pubsub_clock.advance(time)
        smtp.mails.clear()
        for rate in "instant", "daily", "weekly":
            pubsub_client.queue_consume(rate, alerts.mail, wait_s=0)
        return sorted((address, lines[::3]) for address, lines in smtp.mails)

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


def test_an_edited_job_is_mailed_with_a_link_to_its_page(client, mails_after, smtp):
    search, job = save_search("cook"), Job.objects.create(title="Developer")
    client.post(f"/searches/{search.pk}/edit", {"email": search.email, "words": "python", "rate": "daily"})
    client.post(f"/jobs/{job.pk}/edit", {"title": "Python developer"})
    assert mails_after(DAY) == [(ANN, ["Python developer"])]
    assert "Python developer" in client.get(smtp.mails[0][1][1]).text


def test_an_address_gets_one_mail_however_it_is_spelled(mails_after):
    save_search("pilot", email="Bob@example.com"), save_search("cargo", email=BOB)
    Job.objects.create(title="Pilot cargo"), Job.objects.create(title="Cargo clerk")
    assert mails_after(DAY) == [(BOB, ["Pilot cargo", "Cargo clerk"])]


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


def test_a_replayed_dead_letter_has_no_job_that_was_closed_meanwhile(
    client, pubsub_client, mails_after, smtp
):
    save_search()
    closed, _ = (Job.objects.create(title=f"Python {n}") for n in range(2))
    smtp.refusal = "450 4.3.0 Try again"
    while pubsub_client.queue_get("daily")["dead_letters"] < 2:
        mails_after(DAY)
    smtp.refusal = None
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
    anns, bobs = save_search(rate="weekly"), save_search(rate="weekly", email=BOB)
    Job.objects.create(title="Python")
    for search, change in (
        (bobs, {"is_paused": True}),
        (anns, {"rate": "daily"}),
        (bobs, {"is_paused": False}),
    ):
        assert mails_after(SECOND) == []
        edit(search, **change)
    assert mails_after(7 * DAY) == [(ANN, ["Python"]), (BOB, ["Python"])]


def test_a_change_of_rate_gives_others_no_job_from_a_pause_or_from_before_an_edit(mails_after):
    anns, bobs = save_search(rate="weekly"), save_search(email=BOB)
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


@pytest.mark.parametrize("state", ["active", "paused", "being mailed", "being refused"])
@pytest.mark.parametrize(
    "change",
    [{"rate": "weekly"}, {"rate": "instant"}, {"email": BOB}, {"rate": "instant", "email": BOB}],
    ids=str,
)
def test_a_new_rate_keeps_the_waiting_job_and_a_new_address_starts_afresh(
    client, pubsub_client, mails_after, smtp, state, change
):
    def save():
        client.post(
            f"/searches/{search.pk}/edit", {"email": ANN, "words": "python", "rate": "daily"} | change
        )
        alerts.relay(pubsub_client)

    def send_after_saving(*arguments, send=alerts.send_mail):
        save()
        send(*arguments)

    search, job = save_search(), Job.objects.create(title="Python 1")
    mails = mails_after(SECOND)
    if state == "active":
        save()
    elif state == "paused":
        client.post(f"/searches/{search.pk}", {"pause": ""})
        alerts.relay(pubsub_client)
        save()
        client.post(f"/searches/{search.pk}", {"resume": ""})
    else:
        smtp.refusal = "450 4.3.0 Try again" if state == "being refused" else None
        with patch.object(alerts, "send_mail", send_after_saving):
            mails += mails_after(DAY)
        smtp.refusal = None
    mails += mails_after(7 * DAY)
    assert mails == [(ANN, ["Python 1"])] * ("email" not in change or state == "being mailed")

    edit(job, text="Now remote.")
    Job.objects.create(title="Python 2")
    due = [(change.get("email", ANN), ["Python 2"])]
    is_instant = change.get("rate") == "instant"
    assert (mails_after(SECOND), mails_after(7 * DAY)) == ((due, []) if is_instant else ([], due))


def test_a_reopened_job_is_mailed_only_to_those_who_have_not_got_it(client, mails_after):
    save_search(rate="instant"), save_search(email=BOB)
    job = Job.objects.create(title="Python")
    assert mails_after(SECOND) == [(ANN, ["Python"])]
    client.post(f"/jobs/{job.pk}/close")
    assert mails_after(DAY) == []
    client.post(f"/jobs/{job.pk}/reopen")
    assert mails_after(DAY) == [(BOB, ["Python"])]


def test_saving_a_form_again_makes_no_second_row(client, db):
    for _ in range(2):
        client.post("/jobs/new", {"title": "Cook", "text": "Soup,\r\nstew"})
        client.post("/searches/new", {"email": ANN, "rate": "daily"})
    client.post("/jobs/new", {"title": "Cook", "salary": 1})
    assert (Job.objects.count(), Search.objects.count()) == (2, 1)


def test_a_line_break_counts_as_one_character():
    text = "\r\n".join(["x" * 99] * 100)
    assert [JobForm({"title": "Cook", "text": text + end}).is_valid() for end in ("x", "xx")] == [True, False]


def test_a_mail_is_readable_in_an_inbox_and_in_the_terminal(mails_after, settings, capsys):
    titles = ["Разработчик на Python в Москве", "Python für Einsteiger"]
    save_search()
    jobs = [Job.objects.create(title=title) for title in titles]
    assert mails_after(DAY) == [(ANN, titles)]
    settings.MAILERS = {"default": {"BACKEND": "board.mail.TerminalBackend"}}
    alerts.mail(ANN, [SimpleNamespace(event={"job": job.pk}) for job in jobs])
    assert {f"To: {ANN}", *titles} <= set(capsys.readouterr().out.splitlines())


def test_the_migrations_fit_the_models(db):
    call_command("makemigrations", check=True, dry_run=True)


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
        ("550 5.1.1 User unknown", False),
        ("452 4.2.2 Mailbox full", True),
        ("554 5.7.1 Relay access denied", True),
        ("553 5.1.8 Sender address rejected", True),
    ],
)
def test_only_an_unknown_address_is_not_tried_again(mails_after, smtp, reply, is_retried):
    save_search(rate="instant")
    Job.objects.create(title="Python")
    smtp.refusal = reply
    assert mails_after(SECOND) == []
    smtp.refusal = None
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
