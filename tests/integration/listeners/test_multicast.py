"""Multicast groups in a live cluster: forming, use and settings; each listener gets its own events."""

import os
import signal
from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest

from pubsub_cluster import Client, Cluster
from pubsub_cluster.client import Listener
from tests.support.clusters import wait_until

pytestmark = pytest.mark.cluster
OWNERS, SIDE = 12, 16
EVENTS = SIDE * SIDE
TIMEOUT_S = 120.0


def wants(owner: int, x: int) -> bool:
    """Owners with the same remainder modulo 3 match the same third of all events."""
    return x // 5 == owner % 3


class Publisher:
    """A publisher, with listeners of all owners in another client."""

    def __init__(self, cluster: Cluster, publisher: Client, subscriber: Client) -> None:
        self.cluster, self.client = cluster, publisher
        self.listeners = [subscriber.listen(f"o{owner}", timeout_s=TIMEOUT_S) for owner in range(OWNERS)]

    def multicast(self) -> dict[str, Any]:
        found: dict[str, Any] = self.client.status()["multicast"]
        return found

    def publish(self) -> None:
        """Publish an event for each point, and check that each listener gets its events in order."""
        x = np.random.default_rng(7).permutation(np.arange(EVENTS)) % SIDE
        self.client.publish({"x": x, "other": np.arange(EVENTS)})
        for owner, listener in enumerate(self.listeners):
            expected = [at for at in range(EVENTS) if wants(owner, x[at])]
            received = [next(listener) for _ in expected]
            assert [one.event_index for one in received] == expected
            assert all(one.dropped == 0 and one.ids == (f"s{owner}",) for one in received)

    def wait_for_groups(self, count: int) -> None:
        """Let listeners answer invitations until the given number of groups is in use."""

        def are_there() -> bool:
            expect_nothing(self.listeners[0])
            found = self.multicast()
            return found["groups"] == count and found["joined"] == OWNERS

        wait_until(are_there, f"{count} groups")


def expect_nothing(listener: Listener) -> None:
    listener.timeout_s = 0.05
    assert next(listener, None) is None
    listener.timeout_s = TIMEOUT_S


@pytest.fixture(scope="module")
def publisher() -> Iterator[Publisher]:
    with Cluster(pin=False) as cluster, cluster.client() as client, Client(cluster.data_dir) as subscriber:
        for owner in range(OWNERS):
            low = 5 * (owner % 3)
            client.subscribe(f"x > {low - 1} AND x <= {low + 4}", owner=f"o{owner}", id=f"s{owner}")
        client.tune_set("multicast_threshold", 0.5)
        yield Publisher(cluster, client, subscriber)


def test_owners_with_equal_interests_share_a_group(publisher: Publisher) -> None:
    publisher.publish()  # by unicast; the tuner has seen events now
    publisher.wait_for_groups(3)
    before = publisher.multicast()
    publisher.publish()
    after = publisher.multicast()
    wanted = sum(wants(0, at % SIDE) + wants(1, at % SIDE) + wants(2, at % SIDE) for at in range(EVENTS))
    assert after["records"] - before["records"] == wanted, "one for each event that anybody wants"
    assert after["unicasts"] == before["unicasts"] and after["wasted_receipts"] == 0
    assert after["receipts"] - before["receipts"] == wanted * OWNERS // 3
    assert after["forming"]["groups"] == 3 and "x" in after["forming"]["grid"]


def test_groups_can_be_changed_while_listeners_are_connected(publisher: Publisher) -> None:
    publisher.client.tune_set("multicast_groups", 1)
    publisher.wait_for_groups(1)
    before = publisher.multicast()
    publisher.publish()
    after = publisher.multicast()
    assert after["unicasts"] - before["unicasts"] > 0, "a third is less than half of the one group"
    publisher.client.tune_set("multicast_groups", 0)
    publisher.wait_for_groups(0)
    publisher.publish()
    assert publisher.multicast()["records"] == after["records"]
    publisher.client.tune_set("multicast_groups", None)
    publisher.wait_for_groups(3)
    publisher.publish()
    assert publisher.multicast()["records"] > after["records"]


def test_restarted_tuner_forms_groups(publisher: Publisher) -> None:
    pid = publisher.client.status()["tuner"]["pid"]
    os.kill(pid, signal.SIGKILL)

    def is_back() -> bool:
        tuner = publisher.client.status()["tuner"]
        return bool(tuner["ready"]) and tuner["pid"] != pid

    wait_until(is_back, "another tuner")
    publisher.publish()
    publisher.client.tune_set("multicast_groups", 2)
    publisher.wait_for_groups(2)
    publisher.publish()
