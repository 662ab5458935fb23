"""A full webhook or durable receiver refuses publishers instead of losing what was confirmed."""

import contextlib

import numpy as np
import pytest

from pubsub_cluster import BusyError, Cluster, QuotaError
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import wait_until
from tests.support.webhook_server import WebhookServer

HOOK = {"url": "https://shop.invalid/hook"}


@contextlib.contextmanager
def running(**settings):
    with SimulatedCluster(has_tuner=False, workers=1, **settings) as cluster:
        cluster.client().subscribe("n >= 0", owner="ann")
        yield cluster


def fill(client, error=BusyError):
    """Publish single events until one is refused; return how many were confirmed, and the error."""
    for count in range(100):
        try:
            client.publish({"n": count, "padding": "x" * 1_000})
        except error as refusal:
            return count, refusal
    raise AssertionError("nothing was refused")


def problems(client):
    return "\n".join(health(client.status()).problems)


def test_a_full_webhook_refuses_and_names_itself():
    with running() as cluster:
        client = cluster.client(timeout_s=2)
        client.queue_put("hook", backlog_max=5, webhook=HOOK)
        count, error = fill(client)
        assert count == len(client.queue_waiting("hook")) == 5
        assert "the queue `hook` is full" in str(error) and "Repair its webhook's target" in str(error)


def test_a_full_queue_says_that_a_start_has_suspended_it():
    with running(suspend_queues=True) as cluster:
        client = cluster.client(timeout_s=2)
        client.queue_put("mail", backlog_max=2)
        cluster.stop()
        cluster.start()
        assert "queue resume --all" in str(fill(client)[1])


def test_a_chosen_drop_oldest_outlasts_a_restart():
    with running() as cluster:
        client = cluster.client()
        client.queue_put("hook", backlog_max=2, webhook=HOOK, on_full="drop_oldest")
        cluster.stop()
        cluster.start()
        for n in range(5):
            client.publish({"n": n})
        assert [item.event["n"] for item in client.queue_waiting("hook")] == [3, 4]


@pytest.mark.parametrize("limit", [{"durable_notifications_max": 5}, {"durable_bytes_max": 6_000}])
def test_a_full_receiver_refuses_until_it_is_read(limit):
    with running(**limit) as cluster:
        client = cluster.client(timeout_s=2)
        client.listen("ann", durable="mailer").close()
        count, error = fill(client)
        assert (count, error.fields["limit_name"]) == (5, *limit)
        assert "the durable receiver `mailer` is full" in str(error) and "ann" not in str(error)
        assert "the receiver `mailer` of 'ann' is over half full" in problems(client)
        cluster.crash()
        cluster.start()
        assert fill(client)[0] == 0
        with client.listen("ann", durable="mailer", timeout_s=1) as inbox:
            assert [one.event["n"] for one in inbox] == [0, 1, 2, 3, 4]
        assert fill(client)[0] == 5


def test_a_receiver_drops_once_its_owners_own_account_has_used_it():
    with running(durable_notifications_max=2) as cluster:
        client = cluster.client()
        client.listen("ann", durable="phone").close()
        client.publish({"n": 0})
        ann = cluster.client(token=client.account_add("ann", roles=["subscriber"], owner="ann")["token"])
        ann.listen("ann", durable="phone").close()
        assert cluster.parts.durable.outbox.usage.pinned_bytes == 0
        for n in range(1, 5):
            client.publish({"n": n})
        assert client.status()["durable_receivers"]["dropped"] == 3
        assert "refuses publishers" not in problems(client)


def test_the_verdict_names_a_half_full_queue_only_to_those_who_may_see_it():
    with running() as cluster:
        owner, shop = cluster.client(), cluster.client(tenant="shop")
        operator = cluster.client(token=owner.account_add("watch", roles=["operator"])["token"])
        shop.subscribe("n >= 0")
        shop.queue_put("orders", backlog_max=10)
        shop.publish([{"n": n} for n in range(5)])
        assert problems(owner) == ""
        shop.publish({"n": 5})
        assert "the queue `orders` of tenant shop is over half full" in problems(owner)
        assert "1 other queue will refuse" in problems(operator) and "orders" not in str(operator.status())


def test_a_quota_names_the_queue_that_fills_it():
    with running() as cluster:
        client = cluster.client(timeout_s=2)
        client.queue_put("idle", owners=["bob"])
        client.queue_put("hook", webhook=HOOK)
        client.quota("default", durable_backlog=4)
        client.publish([{"n": n} for n in range(3)])
        assert "the queue `hook` is over half full" in problems(client) and "idle" not in problems(client)
        assert "largest backlog is that of the queue `hook`" in str(fill(client, QuotaError)[1])


@pytest.mark.cluster
@pytest.mark.parametrize(("status", "reason"), [(404, "cannot deliver"), (410, "is suspended")])
def test_the_verdict_names_a_webhook_whose_target_is_gone_until_it_is_back(status, reason):
    with (
        Cluster(pin=False, webhook_allow=["127.0.0.1"]) as cluster,
        cluster.client() as client,
        WebhookServer() as target,
    ):
        target.respond = lambda _: status
        client.queue_put("hook", webhook={"url": target.url})
        client.subscribe_many({"expr": "n >= 0", "owner": owner} for owner in "abcd")
        client.publish({"n": 1})
        wait_until(lambda: f"the queue `hook` {reason}" in problems(client), "the verdict")
        target.respond = lambda _: 204
        client.queue_resume("hook")
        wait_until(lambda: "`hook`" not in problems(client), "the delivery")


@pytest.mark.long
def test_a_forgotten_receiver_holds_as_much_as_a_queue():
    with running() as cluster, cluster.client() as client:
        client.listen("ann", durable="trial").close()
        client.queue_put("mail")
        for _ in range(11):
            client.publish({"n": np.ones(10_000)}, answer="none")
        assert client.queue_get("mail")["backlog"] == 110_000
