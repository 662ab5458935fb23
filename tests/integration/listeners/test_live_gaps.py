"""Live notifications are counted as lost only if they are."""

import itertools
import time

import pytest

from pubsub_cluster import Cluster
from tests.support.clusters import WAIT_S_MAX, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False, broadcast_ring_bytes=1 << 20) as cluster, cluster.client() as client:
        client.subscribe("n >= 0", owner="ann")
        client.subscribe("both = true", owner="bob")
        yield cluster


def join(client):
    """Listen so that events for both owners come as records, and those for one as pushes."""
    client.tune_set("multicast_threshold", 0.9)
    client.tune_set("multicast_groups", 0)
    wait_until(lambda: client.status()["multicast"]["joined"] == 0, "earlier readers have left")
    listeners = [client.listen(owner, timeout_s=WAIT_S_MAX) for owner in ("ann", "bob")]
    wait_until(lambda: client.status()["multicast"]["joined"] == 2, "both have joined")
    return listeners[0]


def test_an_overrun_is_reported_although_nothing_follows_it(cluster):
    with cluster.client() as client, cluster.client() as publisher:
        inbox, before = join(client), client.status()["notifications_missed"]
        publisher.publish([{"n": n, "both": True, "pad": "x" * 2_000} for n in range(1_000)])
        inbox.timeout_s = 0.05

        def is_reported():
            return next(inbox, None) is None and publisher.status()["notifications_missed"] == before + 2_000

        wait_until(is_reported, "both owners' losses are reported")


@pytest.mark.parametrize("way", ["auto", "pubsub"])
def test_a_push_that_is_overtaken_for_long_is_still_delivered(cluster, way, monkeypatch):
    with cluster.client(notified_by=way) as client, cluster.client() as publisher:
        inbox, transport = join(client), client._session._transport
        publisher.publish([{"n": 0}, {"n": 1, "both": True}])
        receive, until_s = transport.receive, time.monotonic() + 0.5
        monkeypatch.setattr(transport, "receive", lambda: receive() if time.monotonic() > until_s else None)
        assert [(note.event["n"], note.dropped) for note in itertools.islice(inbox, 2)] == [(0, 0), (1, 0)]


@pytest.mark.parametrize("way", ["auto", "pubsub"])
def test_an_overrun_is_counted_exactly_and_reaches_the_verdict(cluster, way):
    count = 4_000
    with cluster.client(notified_by=way) as client, cluster.client() as publisher:
        inbox, before = join(client), client.status()["notifications_missed"]
        for start in range(0, count, 500):
            publisher.publish([{"n": n, "both": True, "pad": "x" * 2_000} for n in range(start, start + 500)])
        publisher.publish([{"n": count}])
        lost = 0
        for heard, note in enumerate(inbox):
            lost += note.dropped
            assert note.event["n"] == heard + lost
            if note.event["n"] == count:
                break
        assert lost > 0
        wait_until(lambda: client.status()["notifications_missed"] >= before + lost, "the loss is reported")
        assert client.status()["incidents"]["notifications_missed"] >= lost
