"""What `alternatives` asks of a server that holds saved searches, and how a cluster does it."""

import contextlib
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from benchmarks.peers.driver import TIMEOUT_S
from benchmarks.peers.servers import private_folder
from benchmarks.workloads.marketplace import Event, Search
from pubsub_cluster import Client, Cluster
from pubsub_cluster.client.queue_items import QueueItem
from pubsub_cluster.papers.common.measuring.clock import wait_until_idle

QUEUE, RECEIVED_MAX = "alerts", 1_000
SETTLE_S = 3.0
"""The tuner can pause for seconds before it starts a build."""
ANY_PRICE = 2**31 - 1

Pair = tuple[int, int]
"""The id of a listing and the number of a search, which is also its owner."""


class Site(Protocol):
    """A server and one client connection. `pid` is the root of its processes."""

    pid: int
    warm_up_s: float

    def load(self, searches: Sequence[Search]) -> None:
        """Store and index the searches."""

    def settle(self) -> None:
        """Wait for the end of background work."""

    def match(self, listings: list[Event]) -> list[Pair]:
        """Find the searches of some listings, in one request."""


class Link(Protocol):
    """A connection of one of the site's processes."""

    def publish(self, listings: list[Event]) -> None:
        """Have the new pairs remembered and durably queued."""

    def flush(self) -> None:
        """Wait until that has happened."""

    def receive(self) -> list[Pair]:
        """Take queued pairs. They are acknowledged by the end of the next call."""


@runtime_checkable
class TellingSite(Site, Protocol):
    """A site that can also tell each owner once of a listing. Other processes `connect` to its `folder`."""

    folder: Path
    connect: Callable[[Path], Link]

    def begin_telling(self) -> None:
        """Prepare for `tell`; `match` is not called afterwards."""

    def tell(self, listings: list[Event]) -> list[Pair]:
        """Remember and durably queue the new pairs, then receive and acknowledge them."""

    def tidy(self) -> None:
        """Do the upkeep that `tell` has made necessary."""


class ClusterLink:
    """A client that waits for each commit."""

    lingers = False

    def __init__(self, folder: Path) -> None:
        self._client = Client(folder, timeout_s=TIMEOUT_S, linger=self.lingers)
        self._items: list[QueueItem] = []

    def publish(self, listings: list[Event]) -> None:
        self._client.publish(listings, answer="none")

    def flush(self) -> None:
        self._client.flush()

    def receive(self) -> list[Pair]:
        self._items = self._client.queue_receive(QUEUE, max=RECEIVED_MAX, ack=self._items)
        return [(item.event["id"], int(item.owner)) for item in self._items]


class SendingLink(ClusterLink):
    """A client that publishes in the background, and lets its events wait for a shared commit."""

    lingers = True

    def publish(self, listings: list[Event]) -> None:
        for listing in listings:
            self._client.send(listing)


class ClusterSite:
    """A cluster with default settings and a data directory. Its client lingers if it uses `send`."""

    warm_up_s = 2.0

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self.folder, self.connect = private_folder(cleanup) / "data", ClusterLink
        cluster = cleanup.enter_context(Cluster(self.folder, start_timeout_s=TIMEOUT_S))
        self.client = cleanup.enter_context(cluster.client(timeout_s=TIMEOUT_S, linger=True))
        self.pid: int = self.client.status()["pid"]

    def subscribe(self, rules: Iterable[dict[str, Any]]) -> None:
        """Add rules, each with its number as the id and the owner."""
        items = ({"id": str(number), "owner": str(number), **rule} for number, rule in enumerate(rules))
        for result in self.client.subscribe_stream(items):
            if isinstance(result, Exception):
                raise result

    def drain(self) -> list[Any]:
        """Receive and acknowledge all that the queue has."""
        received: list[Any] = []
        items = None
        while items := self.client.queue_receive(QUEUE, max=RECEIVED_MAX, ack=items):
            received += items
        return received

    def load(self, searches: Sequence[Search]) -> None:
        self.subscribe({"expr": one.expression()} for one in searches)

    def settle(self) -> None:
        wait_until_idle(self.pid, SETTLE_S)
        while self.client.status()["tuner"]["building"] is not None:
            wait_until_idle(self.pid, SETTLE_S)

    def match(self, listings: list[Event]) -> list[Pair]:
        answer = self.client.publish(listings, ids=True)
        return [(one["id"], int(found)) for at, one in enumerate(listings) for found in answer.ids_of(at)]

    def begin_telling(self) -> None:
        self.client.queue_put(QUEUE, key="id")

    def tell(self, listings: list[Event]) -> list[Pair]:
        self.client.publish(listings, answer="none")
        return [(item.event["id"], int(item.owner)) for item in self.drain()]

    def tidy(self) -> None:
        """The coordinator does that unasked."""
