"""A receive that acknowledges does what the two requests do."""

from dataclasses import replace

import pytest

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.client.operations import queues
from tests.simulation.cluster import SimulatedCluster

IN_TIME, LATE = {"settled": 1, "late": 0}, {"settled": 0, "late": 1}


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    client = cluster.client()
    client.queue_put("q")
    client.subscribe("n > 0", owner="ann")
    client.publish([{"n": 1}, {"n": 2}])
    return client


def numbers(items):
    return [item.event["n"] for item in items]


def test_the_owners_next_item_comes_with_the_same_call(cluster, client):
    first, seen = client.queue_receive("q", max=1), []
    assert first.acknowledged == {"settled": 0, "late": 0}
    cluster.network.on_request = lambda _, request: seen.append(request.op)
    second = client.queue_receive("q", ack=first[0])
    assert (numbers(second), second.acknowledged, seen) == ([2], IN_TIME, ["receive"])


def test_more_receipts_than_a_request_takes(client, monkeypatch):
    monkeypatch.setattr(queues, "RECEIPTS_MAX", 1)
    assert client.queue_receive("q", ack=iter(client.queue_receive("q"))).acknowledged["settled"] == 2


def test_a_late_receipt_is_counted_and_removes_its_item(cluster, client):
    first = client.queue_receive("q", max=1, lease_s=1)
    cluster.advance(2)
    second = client.queue_receive("q", ack=first)
    assert (numbers(second), second.acknowledged) == ([2], LATE)


def test_a_long_wait_acknowledges_once_and_at_its_start(client):
    items = client.queue_receive("q", wait_s=5, ack=client.queue_receive("q", lease_s=0.5))
    assert (items, items.acknowledged) == ([], {"settled": 2, "late": 0})


def test_a_resent_request_gets_the_first_answer(cluster, client):
    first = client.queue_receive("q", max=1)
    cluster.network.loss_rate = 1.0
    cluster.clock.after(1.0, setattr, cluster.network, "loss_rate", 0.0)
    second = client.queue_receive("q", ack=first)
    assert (numbers(second), second[0].attempt, second.acknowledged) == ([2], 1, IN_TIME)


def test_a_receipt_from_before_a_crash_counts(cluster, client):
    first = client.queue_receive("q", max=1)
    cluster.crash()
    cluster.start()
    second = client.queue_receive("q", ack=first)
    assert (numbers(second), second.acknowledged) == ([2], LATE)


@pytest.mark.parametrize(("wrong", "count"), [(["a-1-1"], 1), ([None], 1), ([], 0)])
def test_a_refused_call_changes_nothing(client, wrong, count):
    first = client.queue_receive("q", max=1)
    with pytest.raises(CallerError):
        client.queue_receive("q", max=count, ack=first + wrong)
    second = client.queue_receive("q", ack=first)
    assert (numbers(second), second.acknowledged) == ([2], IN_TIME)


def test_a_suspended_queue_takes_the_acknowledgement(cluster, client):
    first = client.queue_receive("q", max=1)
    cluster.stop()
    cluster.config = replace(cluster.config, suspend_queues=True)
    cluster.start()
    assert client.queue_receive("q", ack=first) == []
    assert numbers(client.queue_waiting("q")) == [2]


def test_a_bound_account_acknowledges_only_in_its_own_queue(cluster, client):
    bob = cluster.client(token=client.account_add("bob", roles=["subscriber"], owner="bob")["token"])
    bob.queue_put("own")
    bob.subscribe("m = 1")
    client.publish({"m": 1})
    anns = client.queue_receive("q", max=1)
    for name in ("q", "own"):
        with pytest.raises(PubSubError):
            bob.queue_receive(name, ack=anns)
    assert bob.queue_receive("own", ack=bob.queue_receive("own")).acknowledged == IN_TIME
    assert client.queue_ack("q", anns) == IN_TIME


@pytest.mark.parametrize("settings", [{}, {"digest_s": 1}])
@pytest.mark.parametrize("call", ["queue_nack", "queue_release"])
def test_what_was_handed_back_is_left_out_until_it_comes_again(cluster, client, call, settings):
    client.queue_put("q", **settings)
    cluster.advance(2)
    items = client.queue_receive("q")
    getattr(client, call)("q", iter([items[1].receipt]), delay_s=60)
    assert client.queue_receive("q", ack=items).acknowledged == IN_TIME
    cluster.advance(61)
    again = client.queue_receive("q", ack=items[1])
    assert numbers(again) == [2]
    assert client.queue_receive("q", ack=again).acknowledged == IN_TIME


def test_an_item_whose_nack_failed_is_left_out_but_can_be_acknowledged_on_purpose(client):
    items = client.queue_receive("q")
    with pytest.raises(CallerError):
        client.queue_nack("q", items[1], delay_s=-1)
    client.queue_receive("q", ack=items)
    assert numbers(client.queue_waiting("q")) == [2]
    assert client.queue_ack("q", items[1]) == IN_TIME


def test_the_cluster_ignores_a_used_receipt_that_the_client_has_forgotten(client, monkeypatch):
    monkeypatch.setattr(queues.QueueCalls, "_handed_back_max", 1)
    items = client.queue_receive("q")
    client.queue_nack("q", items, delay_s=60)
    client.queue_receive("q", ack=items)
    assert numbers(client.queue_waiting("q")) == [1, 2]
