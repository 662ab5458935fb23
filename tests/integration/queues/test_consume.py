"""What `queue_consume` does with each outcome of its handler. All times are virtual."""

import math
import threading
from collections import Counter
from datetime import timedelta
from random import Random
from typing import TYPE_CHECKING

import pytest

from pubsub_cluster import CallerError, ReplyTimeoutError, UndeliverableError, UnknownQueueError
from pubsub_cluster.client import retry_delays
from pubsub_cluster.client.operations import consuming
from tests.simulation.cluster import SimulatedCluster

if TYPE_CHECKING:
    from pubsub_cluster import QueueItem

HOUR_S = 3_600


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    client = cluster.client()
    client.queue_put("q")
    client.subscribe_many({"expr": "n > 0", "owner": owner} for owner in "abc")
    return client


class Mailer:
    """A handler that raises what `failing` has for an owner."""

    def __init__(self, **failing):
        self.failing, self.sent = failing, []

    def __call__(self, owner, items):
        if owner in self.failing:
            raise self.failing[owner]
        self.sent.append((owner, [item.event["n"] for item in items]))


def waiting(client):
    return [(item.owner, item.attempt) for item in client.queue_waiting("q")]


def test_each_owner_gets_one_call_and_an_exception_fails_only_its_owner(cluster, client, caplog):
    client.publish([{"n": 1}, {"n": 2}])
    mailer = Mailer(b=OSError("mailbox busy"))
    assert client.queue_consume("q", mailer, wait_s=0) == {"handled": 4, "failed": 2}
    assert mailer.sent == [("a", [1, 2]), ("c", [1, 2])] and waiting(client) == [("b", 1), ("b", 1)]
    assert client.queue_get("q")["last_error"]["message"] == "OSError: mailbox busy"
    assert [(one.getMessage(), one.exc_info[0]) for one in caplog.records if one.exc_info] == [
        ("queue 'q': attempt 1 for 'b' has failed", OSError)
    ]
    client.publish({"n": 3})
    mailer = Mailer()
    client.queue_consume("q", mailer, wait_s=timedelta(seconds=6))
    assert [n for owner, numbers in mailer.sent if owner == "b" for n in numbers] == [1, 2, 3]
    assert not waiting(client)


def fail_for(cluster, client, seconds):
    mailer = Mailer(**dict.fromkeys("abc", ConnectionRefusedError()))
    for _ in range(seconds // 60):
        client.queue_consume("q", mailer, wait_s=0)
        cluster.advance(60)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"digest_s": 1}, {"digest_s": 1, "key": "n", "notify_once": True}])
def test_six_hours_without_a_mail_server_cost_no_mail(cluster, client, monkeypatch, settings):
    monkeypatch.setattr(retry_delays.random, "uniform", lambda shortest, _: shortest)
    client.queue_put("q", **settings)
    client.publish([{"n": 1}, {"n": 2}])
    fail_for(cluster, client, 6 * HOUR_S)
    cluster.advance(HOUR_S)
    client.queue_consume("q", mailer := Mailer(), wait_s=0)
    assert sorted((owner, n) for owner, numbers in mailer.sent for n in numbers) == [
        (owner, n) for owner in "abc" for n in (1, 2)
    ]
    assert not settings or len(mailer.sent) == 3


def test_a_digest_is_never_taken_apart_and_later_items_keep_their_attempts(cluster, client):
    def fail(owner, items):
        sizes.append(len(items))
        raise OSError("down")

    client.queue_put("q", digest_s=1, attempts_max=3, owners="a")
    client.publish([{"n": 1}, {"n": 2}])
    sizes = []
    for attempt in range(3):
        if attempt == 2:
            client.publish({"n": 3})
        cluster.advance(60)
        client.queue_consume("q", fail, wait_s=0)
    assert sizes == [2, 2, 3] and waiting(client) == [("a", 1)]
    assert [one.error for one in client.queue_dead_letters("q")] == ["OSError: down"] * 2
    client.queue_replay("q")
    client.queue_consume("q", mailer := Mailer(), wait_s=60)
    assert [sorted(numbers) for _, numbers in mailer.sent] == [[1, 2, 3]]


@pytest.mark.parametrize("digest_s", [0, 1])
def test_an_undeliverable_mail_is_not_retried(client, digest_s):
    client.queue_put("q", digest_s=digest_s)
    client.publish([{"n": 1}, {"n": 2}])
    client.queue_consume("q", Mailer(b=UndeliverableError("550 unknown")), wait_s=60)
    dead = [(one.owner, one.attempt, one.error) for one in client.queue_dead_letters("q")]
    assert dead == [("b", 1, "550 unknown")] * 2 and not waiting(client)


class UnprintableError(Exception):
    def __str__(self):
        raise ValueError


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (UndeliverableError(OSError("550")), "550"),
        (UndeliverableError, "it cannot be delivered"),
        (UnprintableError(), "UnprintableError"),
        (OSError("\udcff" + "x" * 999), r"OSError: \udcffxxx"),
    ],
    ids=["of an exception", "bare", "unprintable", "long, with a lone surrogate"],
)
def test_any_error_is_kept_and_holds_up_nobody_else(client, monkeypatch, error, text):
    monkeypatch.setattr(consuming.log, "disabled", True)  # pytest cannot report a lone surrogate
    client.publish({"n": 1})
    assert client.queue_consume("q", Mailer(a=error), wait_s=0) == {"handled": 2, "failed": 1}
    assert client.queue_get("q")["last_error"]["message"].startswith(text)


def test_a_handler_may_change_its_list_and_nack_an_item_itself(client):
    def handler(owner, items):
        client.queue_nack("q", items[-1], delay_s=timedelta(minutes=1))
        items.clear()

    client.publish([{"n": 1}, {"n": 2}])
    assert client.queue_consume("q", handler, wait_s=0) == {"handled": 3, "failed": 0}
    assert [(one.owner, one.event["n"]) for one in client.queue_waiting("q")] == [(one, 2) for one in "abc"]


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_stop_or_ctrl_c_releases_what_was_not_tried(client, is_interrupted):
    def handler(owner, items):
        if owner == "b":
            stop.set()
            if is_interrupted:
                raise KeyboardInterrupt

    stop = threading.Event()
    client.publish({"n": 1})
    if is_interrupted:
        with pytest.raises(KeyboardInterrupt):
            client.queue_consume("q", handler)
    else:
        assert client.queue_consume("q", handler, stop=stop) == {"handled": 2, "failed": 0}
    left = [(item.owner, item.attempt) for item in client.queue_receive("q")]
    assert left == [("b", 1)] * is_interrupted + [("c", 1)] and client.queue_get("q")["backlog"] == len(left)


@pytest.mark.parametrize("notify_once", [False, True])
def test_a_slow_handler_is_acknowledged_at_once_and_gets_no_listing_sold_meanwhile(
    cluster, client, notify_once
):
    def handler(owner, items):
        seen.append((owner, client.queue_get("q")["backlog"]))
        cluster.advance(1)
        if owner == "b":
            client.publish({"id": 7, "n": 0})

    client.queue_put("q", key="id", digest_s=1, notify_once=notify_once)
    client.publish({"id": 7, "n": 1})
    seen = []
    client.queue_consume("q", handler, wait_s=2)
    assert seen == [("a", 3), ("b", 2)]


async def asynchronous(owner, items):
    pass


def generating(owner, items):
    yield


@pytest.mark.parametrize(
    ("handler", "options", "text"),
    [
        (None, {}, "cannot be called"),
        (lambda items: None, {}, "cannot be called"),
        (asynchronous, {}, "AsyncClient"),
        (generating, {}, "yield"),
        (print, {"stop": True}, "not an event"),
        (print, {"wait_s": -1}, "wait_s"),
        (print, {"wait_s": math.nan}, "wait_s"),
        (print, {"lease_s": "30"}, "lease_s"),
        (print, {"lease_s": 0}, "lease_s"),
        (print, {"max": 0}, "max"),
    ],
)
def test_a_wrong_call_raises_and_costs_no_attempt(client, handler, options, text):
    client.publish({"n": 1})
    with pytest.raises(CallerError, match=text):
        client.queue_consume("q", handler, **options)
    assert [item.attempt for item in client.queue_receive("q")] == [1, 1, 1]


def test_a_queue_that_is_deleted_meanwhile_raises(client):
    client.publish({"n": 1})
    with pytest.raises(UnknownQueueError):
        client.queue_consume("q", lambda *_: client.queue_delete("q"))


def test_a_cron_job_without_a_cluster_raises(cluster):
    cluster.stop()
    with pytest.raises(ReplyTimeoutError):
        cluster.client(timeout_s=1).queue_consume("q", print, wait_s=0)


@pytest.mark.parametrize("is_in_handler", [False, True])
def test_a_periodic_job_raises_once_its_cluster_has_stopped(cluster, client, is_in_handler):
    client.publish({"n": 1})
    if not is_in_handler:
        cluster.stop()
    with pytest.raises(ReplyTimeoutError):
        client.queue_consume("q", lambda *_: cluster.stop(), wait_s=0)


def test_a_handler_may_exit_while_the_cluster_is_down(cluster, client):
    def handler(owner, items):
        cluster.stop()
        raise SystemExit

    client.publish({"n": 1})
    with pytest.raises(SystemExit):
        client.queue_consume("q", handler)


@pytest.mark.parametrize("seed", range(6))
def test_nothing_is_lost_or_reordered_through_failures_stops_and_crashes(cluster, client, seed):
    def handler(owner, items):
        choice = draw.random()
        if choice < 0.1:
            cluster.crash()
            cluster.start()
            events["crash"] += 1
        elif choice < 0.2:
            stop.set()
        elif choice < 0.3:
            cluster.advance(1)
        if draw.random() < 0.3:
            raise OSError("down")
        for item in items:
            sent[owner][item.event["n"]] += 1

    draw, sent, events = Random(seed), {owner: Counter() for owner in "abc"}, Counter()
    client.queue_put("q", digest_s=seed % 2, attempts_max=1_000)
    for n in range(1, 21):
        client.publish({"n": n})
        if n % 2 == 0:
            client.queue_consume("q", handler, wait_s=0, stop=(stop := threading.Event()), max=4)
            assert not client.queue_get("q")["leased"]
    while client.queue_get("q")["backlog"]:
        cluster.advance(HOUR_S)
        client.queue_consume("q", handler, wait_s=0, stop=(stop := threading.Event()))
    for own in sent.values():
        assert list(own) == list(range(1, 21)) and max(own.values()) <= 1 + events["crash"]


def test_a_cron_job_waits_for_the_work_that_another_consumer_hands_back(cluster, client):
    client.publish({"n": 1})
    client.queue_receive("q", max=1)
    client.queue_receive("q", lease_s=consuming.HOLD_S)
    client.queue_consume("q", mailer := Mailer(), wait_s=0)
    assert sorted(mailer.sent) == [("b", [1]), ("c", [1])]


def test_a_handler_may_be_annotated_with_a_name_that_only_a_type_checker_imports(client):
    def handler(owner: str, items: list[QueueItem]):
        pass

    client.publish({"n": 1})
    assert client.queue_consume("q", handler, wait_s=0) == {"handled": 3, "failed": 0}
