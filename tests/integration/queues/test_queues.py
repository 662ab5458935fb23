"""Named queues in a simulated cluster."""

import itertools
import math
import shutil
import time

import pytest

from pubsub_cluster import UnknownQueueError
from pubsub_cluster.base.errors import BusyError, CallerError, ForbiddenError, QuotaError
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import WAIT_S_MAX, wait_until


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


@pytest.fixture
def tenant():
    return "shop"


@pytest.fixture
def client(cluster, tenant):
    """A client of a tenant in which ann, bob and zoë each have a subscription."""
    with cluster.client(tenant=tenant) as client:
        for owner in ("ann", "bob", "zoë"):
            client.subscribe(f'to = "{owner}" or to = "all"', id=f"{owner}-1", owner=owner)
        yield client


def publish(client, *owners):
    client.publish([{"to": owner, "n": n} for n, owner in enumerate(owners)])


def seen(items):
    return [(item.owner, item.event["n"]) for item in items]


def test_each_queue_takes_the_owners_it_selects(client, cluster):
    assert client.queue_put("all")["created"] and not client.queue_put("all")["created"]
    client.queue_put("listed", owners=["zoë", "ann", "nobody"])
    client.queue_put("prefixed", owner_prefix="b")
    client.subscribe("n = 1", id="ann-2", owner="ann")
    with cluster.client() as other:
        other.queue_put("all")
        before_us = time.time_ns() // 1_000
        client.publish([{"to": "bob", "n": 0}, {"to": "all", "n": 1}], batch_id="b")
        assert not other.queue_receive("all") and other.queue_delete("all") and not other.queue_delete("all")
    first, second, *_ = items = client.queue_receive("all")
    assert seen(items) == [("bob", 0), ("ann", 1), ("bob", 1), ("zoë", 1)]
    assert (second.ids, second.attempt, second.sequence, second.batch_id) == (("ann-1", "ann-2"), 1, 2, "b")
    assert (first.publisher, first.metadata, first.expr) == (client.publisher, None, None)
    assert before_us <= first.matched_at <= time.time_ns() // 1_000
    assert seen(client.queue_receive("listed")) == [("ann", 1), ("zoë", 1)]
    assert seen(client.queue_receive("prefixed")) == [("bob", 0), ("bob", 1)]
    assert client.queue_ack("all", items) == {"settled": 4, "late": 0}
    assert client.queue_ack("all", items) == {"settled": 0, "late": 4}
    assert [
        (one["name"], one["backlog"], one["leased"], one["acknowledged"]) for one in client.queue_list()
    ] == [
        ("all", 0, 0, 4),
        ("listed", 2, 2, 0),
        ("prefixed", 2, 2, 0),
    ]


def test_a_leased_owner_waits_and_holds_up_no_other(client):
    client.queue_put("q")
    publish(client, "ann", "ann", "bob")
    (first,) = client.queue_receive("q", max=1)
    assert seen(client.queue_receive("q")) == [("bob", 2)]
    client.queue_nack("q", first, delay_s=3_600, error="mailbox full")
    publish(client, "zoë", "ann")
    assert seen(client.queue_receive("q")) == [("zoë", 0)]
    assert client.queue_resume("q")["last_error"]["message"] == "mailbox full"
    items = client.queue_receive("q")
    assert [(item.event["n"], item.attempt) for item in items] == [(0, 2), (1, 1), (1, 1)]


def test_expired_leases_are_redelivered_and_end_as_dead_letters(client):
    client.queue_put("q", attempts_max=2)
    publish(client, "ann")
    for attempt in (1, 2):
        (item,) = client.queue_receive("q", lease_s=0.01, wait_s=WAIT_S_MAX)
        assert item.attempt == attempt
    wait_until(lambda: client.queue_get("q")["dead_letters"] == 1, "a dead letter")
    (dead,) = client.queue_dead_letters("q")
    assert (dead.owner, dead.attempt, dead.error, dead.receipt) == ("ann", 2, "the lease expired", None)
    assert not client.queue_dead_letters("q", after=dead.sequence) and not client.queue_receive("q")
    assert (client.queue_get("q")["backlog"], client.queue_get("q")["oldest_age_s"]) == (0, None)
    assert client.queue_replay("q") == 1 and client.queue_get("q")["oldest_age_s"] > 0
    for attempt in (1, 2):
        (item,) = client.queue_receive("q")
        assert item.attempt == attempt
        client.queue_nack("q", item)
    assert client.queue_purge("q", [99]) == 0 and client.queue_purge("q", [dead.sequence]) == 1
    assert client.queue_get("q")["size_bytes"] == 0


def test_a_digest_is_held_and_then_handed_out_whole(client):
    client.queue_put("q", digest_s=3_600)
    publish(client, "ann", "bob", "ann")
    publish(client, "ann")
    assert not client.queue_receive("q")
    client.queue_put("q", digest_s=0.2)
    assert seen(client.queue_receive("q", max=1, wait_s=WAIT_S_MAX)) == [("ann", 0), ("ann", 2), ("ann", 0)]
    assert list(client.queue_receive("q", wait_s=WAIT_S_MAX).by_owner()) == ["bob"]


def test_included_fields_are_taken_at_match_time(client):
    client.queue_put("q", include=["metadata", "expr"])
    client.queue_put("plain")
    client.update("ann-1", 'to = "ann"', metadata={"title": "old"})
    publish(client, "ann", "bob")
    client.update("ann-1", 'to = "ann"', metadata={"title": "new"})
    publish(client, "ann")
    client.unsubscribe("ann-1")
    items = client.queue_receive("q")
    assert [item.metadata for item in items] == [[{"title": "old"}], [None], [{"title": "new"}]]
    assert [item.expr for item in items[:2]] == [['to = "ann"'], ['to = "bob" or to = "all"']]
    assert {item.metadata for item in client.queue_receive("plain")} == {None}


def test_full_queue_refuses_or_drops_and_status_counts_both(client, cluster, tenant):
    client.queue_put("dropping", backlog_max=2, on_full="drop_oldest")
    client.queue_put("refusing", backlog_max=3)
    with client.listen("ann", timeout_s=WAIT_S_MAX) as live:
        publish(client, "ann", "ann", "ann")
        with (
            cluster.client(tenant=tenant, timeout_s=0.45) as hasty,
            pytest.raises(BusyError) as full,
        ):
            publish(hasty, "ann")
        assert "`refusing` is full" in full.value.condition
        client.queue_ack("refusing", client.queue_receive("refusing"))
        publish(client, "ann")
        assert [(one.event["n"], one.dropped) for one in itertools.islice(live, 4)][-1] == (0, 0)
    assert seen(client.queue_receive("dropping")) == [("ann", 2), ("ann", 0)]
    assert [client.status()["delivery_queues"][key] for key in ("count", "dropped", "refused")] == [2, 2, 1]
    with cluster.client() as admin:
        problems = " ".join(health(admin.status()).problems)
    assert "refused by a full queue" in problems and "durable notifications dropped" in problems


def test_queues_count_against_the_backlog_quota(client, cluster, tenant):
    client.queue_put("q")
    with cluster.client() as admin:
        admin.quota(tenant, durable_backlog=3)
    publish(client, "all")
    with pytest.raises(QuotaError):
        publish(client, "ann")


def test_roles_and_owners_limit_access(client, cluster, tenant):
    client.queue_put("all")
    with cluster.client() as admin:
        ann, operator = (
            admin.account_add(f"{tenant}-{role}", roles=[role], tenant=tenant, owner=owner)["token"]
            for role, owner in (("subscriber", "ann"), ("operator", None))
        )
    with cluster.client(token=ann) as bound, cluster.client(token=operator) as watcher:
        made = bound.queue_put("mine")
        assert (made["owners"], made["on_full"]) == (["ann"], "drop_oldest")
        publish(client, "all")
        assert seen(bound.queue_receive("mine")) == [("ann", 0)]
        assert [len(one.queue_list()) for one in (bound, watcher)] == [1, 2]
        for call in (
            lambda: bound.queue_put("other", owners=["bob"]),
            lambda: bound.queue_put("other", on_full="refuse"),
            *(lambda f=f: f("all") for f in (bound.queue_put, bound.queue_receive, bound.queue_dead_letters)),
            *(
                lambda f=f: f("all")
                for f in (bound.queue_delete, watcher.queue_delete, watcher.queue_receive)
            ),
        ):
            with pytest.raises(ForbiddenError):
                call()
        client.queue_put("all", owners=["ann"])  # it still holds bob's notification
        with pytest.raises(ForbiddenError):
            bound.queue_receive("all")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"owners": 1.5}, "`owners` needs a list"),
        ({"owners": []}, "`owners` needs a list of at least 1 in length"),
        ({"owners": [""]}, "owner"),
        ({"owners": ["a"], "owner_prefix": "b"}, "both"),
        ({"include": ["rule"]}, "include"),
        ({"digest_s": -1}, "digest_s"),
        ({"digest_s": 35 * 86_400}, "`digest_s` needs a number of at most 31 days"),
        ({"attempts_max": 0}, "`attempts_max` needs a whole number of at least 1"),
        ({"key": {"id"}}, "`key` cannot have this value"),
        ({"digest_s": math.inf}, "digest_s"),
        ({"on_full": "wait"}, "on_full"),
    ],
)
def test_invalid_settings_are_refused(cluster, settings, message):
    with cluster.client() as client:
        with pytest.raises(CallerError, match=message):
            client.queue_put("invalid", **settings)
        with pytest.raises(UnknownQueueError):
            client.queue_receive("invalid")


def test_receipts_of_a_deleted_queue_settle_nothing(client):
    received = []
    for _ in range(2):
        client.queue_delete("q")
        client.queue_put("q")
        publish(client, "ann")
        received += client.queue_receive("q")
    with pytest.raises(CallerError, match="not a receipt"):
        client.queue_ack("q", received[::-1])
    assert client.queue_get("q")["backlog"] == 1


def test_settings_progress_and_dead_letters_survive_a_restart(tmp_data_dir):
    with SimulatedCluster(tmp_data_dir, has_tuner=False) as cluster, cluster.client() as client:
        for owner in ("ann", "bob", "zoë"):
            client.subscribe(f'to = "{owner}"', owner=owner)
        client.queue_put("q", attempts_max=1)
        publish(client, "ann", "bob", "zoë")
        ann, bob = client.queue_receive("q", max=2)
        client.queue_ack("q", bob)
        client.queue_nack("q", ann, error="no such address")
        cluster.stop()
        cluster.start()
        publish(client, "bob")
        assert seen(client.queue_receive("q")) == [("zoë", 2), ("bob", 0)]
        assert [(one.owner, one.error) for one in client.queue_dead_letters("q")] == [
            ("ann", "no such address")
        ]
        found = client.queue_get("q")
        assert (found["attempts_max"], found["backlog"], found["dropped"]) == (1, 2, 0)


@pytest.mark.parametrize("attempts_max", [1, 10])
@pytest.mark.parametrize("action", ["queue_nack", "queue_release"])
def test_a_receipt_that_was_handed_back_removes_nothing(client, action, attempts_max):
    client.queue_put("q", attempts_max=attempts_max)
    publish(client, "ann", "bob")
    items = client.queue_receive("q")
    getattr(client, action)("q", items[0])
    assert client.queue_ack("q", items) == {"settled": 1, "late": 1}
    assert seen(client.queue_waiting("q") + client.queue_dead_letters("q")) == [("ann", 0)]


def test_a_receipt_of_a_lost_host_removes_only_what_its_snapshot_had(tmp_data_dir):
    lost, snapshot = tmp_data_dir / "lost", tmp_data_dir / "snapshot"
    with SimulatedCluster(lost, has_tuner=False) as cluster, cluster.client() as client:
        client.subscribe("n >= 0")
        client.queue_put("q")
        client.publish({"n": 1})
        cluster.stop()
        shutil.copytree(lost, snapshot)
        cluster.start()
        client.publish({"n": 2})
        old = client.queue_receive("q")
    with SimulatedCluster(snapshot, has_tuner=False) as cluster, cluster.client() as client:
        client.publish({"n": 3})
        client.queue_ack("q", old)
        assert [one.event["n"] for one in [*old, *client.queue_waiting("q")]] == [1, 2, 3]


def test_an_event_that_resembles_a_tagged_number_is_received_as_published(client):
    client.queue_put("q")
    event = {"to": "ann", "limit": math.inf, "note": {"$float": "many"}}
    client.publish(event)
    assert [item.event for item in client.queue_receive("q")] == [event]
