"""Measure multicast delivery of STOCK in a real cluster.

Traffic comes from the cluster's counters. The listeners' notifications are checked against brute force.
"""

import contextlib
import time
import zlib
from collections.abc import Iterator, Sequence
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.client import Client, Notification
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.bench.cluster_level import expressions, raise_first
from pubsub_cluster.papers.common.measuring.child import Child, child_process
from pubsub_cluster.papers.riabov.stock import Stock
from pubsub_cluster.tuner.statistics.selectivity import SAMPLE_EVENTS_MAX

PROCESSES = 2
LOADED_TOGETHER = 5_000
SAMPLED_TOGETHER = 128
BATCH_EVENTS = 10
"""Events per publish. Each publish waits for the previous deliveries, so no queue overflows."""
WAIT_S_MAX = 120.0
POLL_S, WAITING_S = 0.05, 0.005
SETTLED_S = 4.0
"""Groups that have been in use for this long are taken to be final."""


class Delivered(NamedTuple):
    """Delivery counts for a set of events.

    Attributes
    ----------
    notifications : int
        Notifications to owners, by brute force and by the listeners' own count.
    unicasts, records, receipts, wasted : int
        As the cluster counts them.
    groups : int
    grid : dict of str to int
        Cells of each attribute.
    """

    notifications: int
    unicasts: int
    records: int
    receipts: int
    wasted: int
    groups: int
    grid: dict[str, int]

    @property
    def messages_share(self) -> float:
        """Messages sent, as a share of unicast's."""
        return (self.unicasts + self.records) / self.notifications

    @property
    def wasted_share(self) -> float:
        """Wasted receipts, as a share of all."""
        return self.wasted / (self.unicasts + self.receipts)


class Part(NamedTuple):
    """The owners assigned to one listener process."""

    data_dir: str
    owners: list[str]


def _checksum(event_index: int, owner: str) -> int:
    return zlib.crc32(f"{event_index} {owner}".encode())


def receive(part: Part, pipe: Connection) -> None:
    """Listen, and report the number of notifications so far whenever the pipe asks, until it closes."""
    counts = [0, 0, 0]

    def take(notification: Notification) -> None:
        counts[0] += 1
        counts[1] += notification.dropped
        counts[2] += _checksum(notification.event_index, notification.owner)

    with contextlib.suppress(EOFError, OSError), Client(part.data_dir, timeout_s=WAIT_S_MAX) as client:
        for owner in part.owners:
            client.listen(owner, on_notification=take)
        pipe.send("listening")
        while True:
            client.receive(POLL_S)
            if pipe.poll():
                pipe.recv()
                pipe.send(tuple(counts))


class Listening:
    """Processes that listen for all owners."""

    def __init__(self, listeners: Sequence[Child]) -> None:
        self._listeners = listeners

    def counts(self) -> list[int]:
        """Return the notifications received, those reported lost, and the sum of their checksums."""
        for listener in self._listeners:
            listener.send()
        return [sum(column) for column in zip(*map(Child.receive, self._listeners), strict=True)]

    def wait_for(self, count: int, checksum: int) -> None:
        """Wait for `count` notifications in all, and check that the right owners received them."""
        end_s = time.monotonic() + WAIT_S_MAX
        while (found := self.counts())[0] < count:
            if time.monotonic() > end_s:
                raise TimeoutError(f"{found[0]} notifications instead of {count}, {found[1]} reported lost")
            time.sleep(WAITING_S)
        if found[0] > count:
            raise AssertionError(f"{found[0]} notifications instead of {count}")
        if found[2] != checksum:
            raise AssertionError("the wrong owners were notified")


@contextlib.contextmanager
def listening(data_dir: str, owners: Sequence[str]) -> Iterator[Listening]:
    """Listen for owners, spread over `PROCESSES`."""
    with contextlib.ExitStack() as stack:
        parts = [Part(data_dir, list(owners[number::PROCESSES])) for number in range(PROCESSES)]
        listeners = [stack.enter_context(child_process(receive, part)) for part in parts]
        for listener in listeners:
            listener.receive()
        yield Listening(listeners)


def load(client: Client, stock: Stock, names: Sequence[str]) -> None:
    """Subscribe every rule, with its receiver as the owner."""
    rules, receivers = stock.rules(), stock.receiver_of()
    for first in range(0, stock.subscriptions, LOADED_TOGETHER):
        stop = min(first + LOADED_TOGETHER, stock.subscriptions)
        items = [
            {**item, "owner": names[receiver]}
            for item, receiver in zip(
                expressions(rules, first, stop), receivers[first:stop].tolist(), strict=True
            )
        ]
        raise_first(client.subscribe_many(items))


def deliver(
    stock: Stock, names: Sequence[str], interested: npt.NDArray[np.bool_], threshold: float
) -> Delivered:
    """Publish events after the sampled ones to a cluster whose listeners are in groups.

    Parameters
    ----------
    stock : Stock
    names : sequence of str
        Owners, by receiver.
    interested : bool[events, receivers]
        Which receivers must be notified of each event.
    """
    expected, checksum = np.cumsum(interested.sum(axis=1)), 0
    with (
        Cluster(pin=False, retune_interval_s=3_600.0) as cluster,
        cluster.client(timeout_s=WAIT_S_MAX) as client,
    ):
        load(client, stock, names)
        owners = [names[receiver] for receiver in np.unique(stock.receiver_of()).tolist()]
        _publish_until_sampled(client, stock)
        _have_layout_built(client)
        with listening(str(cluster.data_dir), owners) as listeners:
            client.tune_set("multicast_threshold", threshold)
            forming = _wait_for_groups(client, len(owners))
            before = client.status()["multicast"]
            for first in range(0, len(interested), BATCH_EVENTS):
                last = min(first + BATCH_EVENTS, len(interested))
                _publish(client, stock, SAMPLE_EVENTS_MAX + first, last - first, BATCH_EVENTS)
                checksum += sum(_checksum(at, names[to]) for at, to in np.argwhere(interested[first:last]))
                listeners.wait_for(int(expected[last - 1]), checksum)
            after = client.status()["multicast"]
            spent = {name: after[name] - before[name] for name in before if isinstance(before[name], int)}
            if after["generation"] != before["generation"]:
                raise AssertionError(f"groups have changed meanwhile: {before}, {after}")
            return Delivered(
                int(expected[-1]),
                spent["unicasts"],
                spent["records"],
                spent["receipts"],
                spent["wasted_receipts"],
                int(forming["groups"]),
                dict(forming["grid"]),
            )


def _publish(client: Client, stock: Stock, first: int, count: int, together: int) -> None:
    drawn = stock.events(count, first)
    for start in range(0, count, together):
        client.publish(drawn.slice(start, min(start + together, count)).columns(), answer="none")


def _publish_until_sampled(client: Client, stock: Stock) -> None:
    """Publish the first events until the tuner's sample is full; there are no listeners yet."""
    end_s, first = time.monotonic() + WAIT_S_MAX, 0
    while client.status()["tuner"]["sampled_events"] <= SAMPLE_EVENTS_MAX - SAMPLED_TOGETHER:
        if time.monotonic() > end_s:
            raise TimeoutError("the tuner does not sample events")
        _publish(client, stock, first, SAMPLED_TOGETHER, SAMPLED_TOGETHER)
        first = (first + SAMPLED_TOGETHER) % SAMPLE_EVENTS_MAX
        time.sleep(POLL_S)


def _have_layout_built(client: Client) -> None:
    """Index all subscriptions."""
    before = int(client.tune_now()["generation"])
    end_s = time.monotonic() + WAIT_S_MAX
    while int(client.status()["generation"]) == before or client.status()["tuner"]["building"] is not None:
        if time.monotonic() > end_s:
            raise TimeoutError("no layout is built")
        time.sleep(POLL_S)


def _wait_for_groups(client: Client, owners: int) -> dict[str, Any]:
    """Wait until stable groups cover all owners."""
    end_s = time.monotonic() + WAIT_S_MAX
    since_s, generation = time.monotonic(), -1
    while time.monotonic() < end_s:
        found = client.status()["multicast"]
        is_whole = found["joined"] == owners and found["groups"] == found["forming"].get("groups")
        if not is_whole or found["generation"] != generation or found["forming"]["under_way"]:
            since_s, generation = time.monotonic(), found["generation"]
        elif time.monotonic() - since_s > SETTLED_S:
            forming: dict[str, Any] = found["forming"]
            return forming
        time.sleep(0.1)
    raise TimeoutError(f"no groups after {WAIT_S_MAX} s: {client.status()['multicast']}")
