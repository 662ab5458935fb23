"""Listening for all owners on one stream, with both clients."""

import asyncio
import math
from itertools import islice

import pytest

from pubsub_cluster import AsyncClient, CallerError, Cluster
from pubsub_cluster.protocol.messages import ALL_OWNERS
from tests.support.clusters import WAIT_S_MAX

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("listen_all")]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as cluster, cluster.client() as client:
        for id, owner, expr in (("a1", "ann", "n >= 1"), ("a2", "ann", "n >= 2"), ("zoë", "Zoë", "n >= 2")):
            client.subscribe(expr, id=id, owner=owner)
        yield cluster


def test_the_stream_and_an_owners_listener_count_separately(cluster):
    with cluster.client() as client:
        everyone, zoe = client.listen_all(timeout_s=WAIT_S_MAX), client.listen("Zoë", timeout_s=WAIT_S_MAX)
        client.publish([{"n": 1}, {"n": 0}, {"n": math.inf}])
        assert [(one.owner, one.ids, one.event["n"], one.sequence) for one in islice(everyone, 3)] == [
            ("ann", ("a1",), 1, 0),
            ("ann", ("a1", "a2"), math.inf, 1),
            ("Zoë", ("zoë",), math.inf, 2),
        ]
        assert (next(zoe).sequence, zoe.queued_count) == (0, 0)
        count = client.status()["listeners"]
        everyone.close()
        assert client.status()["listeners"] == count - 1
        with pytest.raises(CallerError, match="reserved"):
            client.listen(ALL_OWNERS)


def test_losses_in_the_client_or_during_a_reconnect_are_counted(cluster):
    with cluster.client() as client, cluster.client() as publisher:
        everyone = client.listen_all(timeout_s=WAIT_S_MAX)
        everyone._queue.queued_max = 2
        for count in (4, 3):  # a push is queued or dropped as a whole
            publisher.publish([{"n": 1}] * count)
        client.ping()
        assert [one.dropped for one in islice(everyone, 4)] == [0] * 4
        client._session._transport.reopen()
        client._session.connection.lost(0.0)
        publisher.publish([{"n": 2}])
        client.ping()
        publisher.publish([{"n": 1}], batch_id="back")
        found = next(everyone)
        assert (found.batch_id, found.dropped, everyone.interruptions) == ("back", 3 + 2, 0)


def test_a_burst_waits_in_the_socket_while_the_listener_catches_up(cluster):
    with cluster.client() as client, cluster.client() as publisher:
        everyone = client.listen_all(timeout_s=WAIT_S_MAX)
        everyone._queue.queued_max = 500
        for _ in range(5):
            publisher.publish([{"n": 1}] * 500)
        assert [one.dropped for one in islice(everyone, 2_500)] == [0] * 2_500


def test_the_asyncio_client_listens_for_all(cluster):
    async def owners():
        async with AsyncClient(cluster.data_dir) as client, await client.listen_all() as everyone:
            await client.publish([{"n": 2}])
            return [(await anext(everyone)).owner for _ in range(2)]

    assert asyncio.run(asyncio.wait_for(owners(), WAIT_S_MAX)) == ["ann", "Zoë"]


def test_a_failing_callback_loses_one_notification_and_closing_stops_the_rest(cluster):
    seen = []

    def on_notification(notification):
        seen.append(notification.event_index)
        if notification.event_index == 1:
            raise ZeroDivisionError
        if notification.event_index == 3:
            everyone.close()

    with cluster.client() as client, cluster.client() as publisher:
        everyone = client.listen_all(on_notification=on_notification)
        publisher.publish([{"n": 1}] * 6)
        with pytest.raises(ZeroDivisionError):
            client.receive(WAIT_S_MAX)
        assert (client.receive(WAIT_S_MAX), seen) == (2, [0, 1, 2, 3])
