"""Durable receivers in a simulated cluster: backlogs, restores, callbacks and takeovers."""

from collections.abc import Iterator
from typing import Any

import pytest

from pubsub_cluster import Client
from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.client.listener import Listener
from pubsub_cluster.client.notifications import Notification
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import wait_until

QUIET_S, TIMEOUT_S = 0.2, 120.0


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with SimulatedCluster() as running:
        yield running


@pytest.fixture
def client(cluster: SimulatedCluster) -> Iterator[Client]:
    with cluster.client() as made:
        yield made


def drain(listener: Listener, count: int) -> list[Notification]:
    """Wait for the given number of notifications, and briefly for more; return them all."""
    with listener:
        received = [next(listener) for _ in range(count)]
        listener.timeout_s = QUIET_S
        return received + list(listener)


def prices(listener: Listener, count: int) -> list[Any]:
    """Return the prices of all received notifications."""
    return [notification.event["price"] for notification in drain(listener, count)]


def waiting(client: Client, owner: str) -> int:
    receivers = client.status()["durable_receivers"]["receivers"]
    return sum(receiver["waiting"] for receiver in receivers if receiver["owner"] == owner)


def test_backlog_is_delivered_later_in_order_and_once(client: Client) -> None:
    client.listen("ann", durable="a").close()  # before there is a subscription
    client.subscribe("price > 10", owner="ann")
    for price in range(8, 30):
        assert client.publish([{"price": price}, {"price": 1}], answer="counts").match_count == (price > 10)
    assert waiting(client, "ann") == 19
    assert prices(client.listen("ann", durable="a", timeout_s=TIMEOUT_S), 19) == list(range(11, 30))
    wait_until(lambda: waiting(client, "ann") == 0, "all is acknowledged")
    assert prices(client.listen("ann", durable="a"), 0) == []
    assert prices(client.listen("ann", durable="b"), 0) == [], "a new receiver begins now"


def test_client_can_have_live_and_durable_listeners_of_one_owner(client: Client) -> None:
    client.subscribe("price < 0", owner="both")
    live, kept = (
        client.listen("both", timeout_s=TIMEOUT_S),
        client.listen("both", durable="a", timeout_s=TIMEOUT_S),
    )
    client.publish([{"price": -1}])
    assert prices(live, 1) == prices(kept, 1) == [-1]
    client.publish([{"price": -2}])
    assert prices(client.listen("both", durable="a", timeout_s=TIMEOUT_S), 1) == [-2]
    assert client.forget("both", "a") and not client.forget("both", "a")


def test_coalesced_batches_are_each_answered_once_stored(client: Client) -> None:
    client.subscribe("n >= 0", owner="many")
    client.listen("many", durable="a").close()
    pending = [client.publish_soon([{"n": n}, {"n": -1}], batch_id=f"soon-{n}") for n in range(200)]
    assert [one.result().match_count for one in pending] == [1] * 200
    inbox = client.listen("many", durable="a", window=7, timeout_s=TIMEOUT_S)
    found = [notification.event["n"] for notification in drain(inbox, 200)]
    assert sorted(found) == list(range(200)) and len(found) == 200


def test_callback_acknowledges_by_returning(client: Client) -> None:
    client.subscribe("called = TRUE", owner="called")
    received: list[Any] = []
    listener = client.listen("called", durable="a", on_notification=received.append)
    client.publish([{"called": True}])
    wait_until(lambda: client.receive(0.05) >= 0 and len(received) == 1, "the function is called")
    wait_until(lambda: waiting(client, "called") == 0, "it is acknowledged")
    listener.close()


def test_newer_connection_takes_over_unacknowledged_notifications(
    cluster: SimulatedCluster,
) -> None:
    with cluster.client() as first, cluster.client() as second:
        first.subscribe("twice = TRUE", owner="twice")
        earlier = first.listen("twice", durable="a", timeout_s=TIMEOUT_S, by_hand=True)
        first.publish([{"twice": True, "price": 5}])
        assert next(earlier).event["price"] == 5
        later = second.listen("twice", durable="a", timeout_s=TIMEOUT_S, by_hand=True)
        assert next(later).event["price"] == 5
        with pytest.raises(ClusterError, match="another connection listens"):
            next(earlier)
        earlier.close()
        later.close()
        with second.listen("twice", durable="a", timeout_s=TIMEOUT_S) as again:
            assert next(again).event["price"] == 5
        wait_until(lambda: waiting(second, "twice") == 0, "it is acknowledged")


def test_restore_keeps_receivers_and_their_backlogs(cluster: SimulatedCluster, client: Client) -> None:
    path = cluster.data_dir / "before.backup"
    client.subscribe("restored = TRUE", owner="restored", id="r1")
    client.backup(path, full=False)
    client.listen("restored", durable="a").close()
    client.publish([{"restored": True, "price": 1}])
    client.subscribe("restored = TRUE", owner="restored", id="r2")
    client.restore(path)
    client.publish([{"restored": True, "price": 2}])
    inbox = client.listen("restored", durable="a", timeout_s=TIMEOUT_S)
    delivered = [(one.event["price"], one.ids, one.sequence) for one in drain(inbox, 2)]
    assert delivered == [(1, ("r1",), 1), (2, ("r1",), 2)]


def test_callbacks_share_an_acknowledgement(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pubsub_cluster.client.session.ACK_DELAY_S", TIMEOUT_S)
    owners, received, posted = [f"shared{number}" for number in range(5)], [], []
    for owner in owners:
        client.subscribe("shared = 1", owner=owner)
        client.listen(owner, durable="a", on_notification=received.append)
    post = client._session.post
    monkeypatch.setattr(client._session, "post", lambda op, fields: posted.append(fields) or post(op, fields))
    client.publish([{"shared": 1}] * 2)
    while len(received) < 10:
        assert client.receive(TIMEOUT_S)
    assert [fields["sequence"] for fields in posted] == [[2] * 5]
    assert [waiting(client, owner) for owner in owners] == [0] * 5
