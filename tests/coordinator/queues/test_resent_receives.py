"""A resent receive gets what its lease still holds, and never another lease."""

import pytest

from pubsub_cluster import ReplyTimeoutError
from pubsub_cluster.client.queue_items import items_of
from pubsub_cluster.coordinator.queues.consuming import consumers
from pubsub_cluster.coordinator.transport import command_replies
from pubsub_cluster.protocol.messages import Op, parse_message, request_frames
from tests.simulation.cluster import SimulatedCluster
from tests.support.command_replies import ask_on_new_connection


@pytest.fixture
def cluster(monkeypatch):
    for module in consumers, command_replies:
        monkeypatch.setattr(module, "REPLIES_MAX", 4, raising=False)
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    client = cluster.client()
    client.queue_put("q")
    client.subscribe("n > 0", id="rule", owner="ann")
    return client


def ask(cluster, **fields):
    """Send a receive, always under the same id."""
    frames = request_frames(Op.RECEIVE, "resent", {"name": "q", "lease_s": 30, **fields})
    return parse_message(ask_on_new_connection(cluster, frames))


def seen(items):
    return [(item.event["n"], item.attempt) for item in items]


def test_a_call_does_not_return_an_alarm_that_another_consumer_has_seen_cleared(cluster, client):
    client.queue_put("q", key="room", notify_cleared=True)
    client.publish({"room": 1, "n": 1})
    assert [item.state for item in items_of(ask(cluster))] == ["matched"]
    client.publish({"room": 1, "n": 0})
    cluster.advance(35)
    while items := client.queue_receive("q"):
        client.queue_ack("q", items)
    assert not items_of(ask(cluster))


def test_a_call_that_outlasts_its_lease_gets_the_next_attempt(cluster, client):
    client.publish({"n": 1})
    patient = cluster.client(timeout_s=120)
    patient.ping()
    cluster.network.loss_rate = 1.0
    cluster.clock.at(cluster.clock.now_s + 0.5, setattr, cluster.network, "loss_rate", 0.0)
    items = patient.queue_receive("q", lease_s=1)
    assert seen(items) == [(1, 2)] and patient.queue_ack("q", items)["settled"] == 1


def test_a_reply_that_comes_after_the_timeout_uses_up_no_attempt(cluster, client):
    client.publish({"n": 1})
    hasty = cluster.client(timeout_s=0.2)
    hasty.ping()
    cluster.network.late_rate, cluster.network.late_s = 1.0, 5.0
    with pytest.raises(ReplyTimeoutError):
        hasty.queue_receive("q")
    cluster.network.late_rate = 0.0
    cluster.advance(15)
    assert seen(hasty.queue_receive("q", wait_s=1)) == [(1, 1)]


def test_a_long_poll_outlasts_an_outage_that_ends_just_before_its_timeout(cluster, client):
    consumer = cluster.client(timeout_s=10)
    consumer.ping()
    frontend, cluster.network.frontend = cluster.network.frontend, None
    consumer._session._transport.link.close()
    cluster.clock.after(9.3, setattr, cluster.network, "frontend", frontend)
    assert not consumer.queue_receive("q", wait_s=11)


def test_a_living_lease_is_renewed(cluster, client):
    client.publish({"n": 1})
    first = items_of(ask(cluster))
    cluster.advance(25)
    assert items_of(ask(cluster)) == first
    cluster.advance(25)
    assert not client.queue_receive("q")
    cluster.advance(6)
    assert seen(client.queue_receive("q")) == [(1, 2)]


def test_a_large_digest_comes_whole_at_its_first_attempt_on_a_busy_tenant(cluster, client):
    client.queue_put("q", digest_s=1)
    for number in range(1, 6):
        client.publish({"n": number, "text": "x" * (1 << 20)})
    cluster.advance(2)
    first = items_of(ask(cluster, wait_s=1))
    for _ in range(5):
        client.queue_receive("q")
    assert seen(first) == [(number, 1) for number in range(1, 6)]
    assert [item.receipt for item in items_of(ask(cluster, wait_s=1))] == [item.receipt for item in first]
    assert client.queue_ack("q", first)["settled"] == 5


@pytest.mark.parametrize(
    ("change", "left"),
    [
        (lambda client, items: client.queue_ack("q", items[0]), [(2, 1)]),
        (lambda client, items: client.queue_skip("q", items[1:]), [(1, 1)]),
        (lambda client, items: client.queue_release("q", items), []),
        (lambda client, _: client.queue_discard("q", owner="ann"), []),
        (lambda client, _: client.erase_owner("ann"), []),
    ],
)
def test_what_has_left_the_lease_is_not_sent_again(cluster, client, change, left):
    client.publish([{"n": 1}, {"n": 2}])
    change(client, items_of(ask(cluster)))
    assert seen(items_of(ask(cluster))) == left


def test_a_keyed_digest_follows_an_edit_when_it_is_sent_again(cluster, client):
    client.queue_put("q", key="n", digest_s=1)
    client.publish([{"n": 1}, {"n": 2}])
    cluster.advance(2)
    assert len(items_of(ask(cluster, wait_s=1))) == 2
    client.update("rule", "n > 1")
    assert seen(items_of(ask(cluster, wait_s=1))) == [(2, 1)]


@pytest.mark.parametrize("pause_s", [0, 35])
@pytest.mark.parametrize("count", [1, 2])
def test_the_acknowledgement_keeps_its_counts_and_nothing_new_is_leased(cluster, client, count, pause_s):
    client.publish([{"n": 1}] * count)
    receipts = [item.receipt for item in client.queue_receive("q", max=1)]
    first = ask(cluster, ack=receipts).header
    client.publish({"n": 3})
    cluster.advance(pause_s)
    again = ask(cluster, ack=receipts).header
    assert again["acknowledged"] == first["acknowledged"] == {"settled": 1, "late": 0}
    assert again["receipts"] == ([] if pause_s else first["receipts"])


def test_a_reply_that_cannot_be_sent_again_hands_nothing_back(cluster, client):
    client.publish({"n": 1})
    first = items_of(ask(cluster))
    link = cluster.network.connect()
    link.request(request_frames(Op.RECEIVE, "resent", {"name": "q", "lease_s": 30}))
    link.close()
    cluster.advance(1)
    assert client.queue_ack("q", first)["settled"] == 1


def test_another_account_does_not_get_the_lease(cluster, client):
    client.publish({"n": 1})
    assert items_of(ask(cluster))
    other = cluster.client(token=client.account_add("kim", roles=["subscriber"])["token"])
    other.ping()
    other._session.connection._next_id = lambda: "resent"
    assert not other.queue_receive("q", lease_s=30.0)
