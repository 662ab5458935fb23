"""A request that a client has given up does not undo its later ones."""

import pytest

from pubsub_cluster import ReplyTimeoutError
from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.client.blocking import run
from pubsub_cluster.coordinator.transport.connections import Connections
from pubsub_cluster.coordinator.transport.peers import identity_of
from pubsub_cluster.protocol.messages import Op
from tests.simulation.cluster import SimulatedCluster

FIRST, SECOND, THIRD = (identity_of(b"Kann", route) for route in (b"1", b"2", b"3"))


def is_served(connections, identity, request):
    try:
        connections.check(identity, request)
    except ProtocolError:
        return False
    return True


def test_only_the_newest_connection_is_served_in_whatever_order_the_greetings_come():
    connections = Connections()
    for identity, client in (THIRD, "me;connection=10"), (SECOND, "me;connection=9"), (FIRST, "me"):
        connections.greeted(identity, client)
    assert [is_served(connections, one, "me-5") for one in (FIRST, SECOND, THIRD)] == [False, False, True]
    assert is_served(connections, FIRST, "other-5")


@pytest.mark.parametrize("client", ["me", "me/2", "me;connection=x", {"id": "me"}, None])
def test_a_client_that_does_not_number_its_connections_may_use_several(client):
    connections = Connections()
    for identity in FIRST, SECOND:
        connections.greeted(identity, client)
    assert is_served(connections, FIRST, "me-1") and is_served(connections, SECOND, "me-2")


def test_no_account_can_replace_the_connection_of_another():
    connections = Connections()
    connections.greeted(identity_of(b"Kbob", b"2"), "me;connection=1")
    assert is_served(connections, FIRST, "me-1")


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


def test_an_edit_in_progress_stays_ahead_of_one_on_the_next_connection(cluster):
    client = cluster.client()
    client.subscribe("n = 0", id="rule")
    session = client._session
    items = [{"id": "rule", "metadata": {"edit": number}} for number in range(1_000)]
    with session:
        for _ in range(3):
            session.connection.forget(run(session.send(Op.UPDATE, {"items": items})))
    session._transport.link.close()
    client.update("rule", metadata={"edit": "last"})
    cluster.advance(5)
    assert session.connection.reconnect_count == 1
    assert client.describe("rule")["metadata"] == {"edit": "last"}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (lambda client: client.subscribe("n = 1", owner="ann"), lambda client: client.erase_owner("ann")),
        (
            lambda client: client.apply("set", [{"id": "a", "expr": "n = 1"}]),
            lambda client: client.apply("set", [], allow_empty=True),
        ),
    ],
    ids=["erase", "apply"],
)
def test_a_call_that_reads_what_to_remove_waits_for_a_change_that_was_given_up(cluster, first, second):
    client = cluster.client(timeout_s=5)
    cluster.disk.is_paused = True
    with pytest.raises(ReplyTimeoutError):
        first(client)
    cluster.clock.after(1.0, setattr, cluster.disk, "is_paused", False)
    second(client)
    cluster.advance(5)
    assert list(client.subscriptions()) == []
