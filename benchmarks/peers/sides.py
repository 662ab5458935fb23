"""What `services` asks of a server, and how a cluster does it."""

import contextlib
import time
from collections.abc import Callable
from typing import Any, Protocol

from benchmarks.peers.driver import TIMEOUT_S, batches_of
from benchmarks.peers.systems import CLUSTER
from pubsub_cluster import Cluster

NATS = "nats-server"
SETTLE_S = 0.3
"""A turn of deliveries lasts this much longer, so that it includes the acknowledgements."""

Item = dict[str, str]
Message = tuple[str, bytes]
"""A topic and an event."""
OnEvent = Callable[[Any], None]
"""Called with the decoded event."""


class Side(Protocol):
    """A server and one client connection."""

    name: str

    def pids(self) -> list[int]:
        """Return the roots of the server's process trees."""

    def load(self, items: list[Item]) -> None:
        """Add the rules that requests are matched against."""

    def request(self, events: list[bytes]) -> list[list[str]]:
        """Return the ids that each event matches, asking for one at a time."""

    def listen(self, name: str, topic: str, is_durable: bool, on_event: OnEvent) -> None:
        """Add a listener."""

    def send(self, messages: list[Message], is_durable: bool) -> None:
        """Publish events singly, without waiting in between."""

    def receive(self, seconds: float) -> None:
        """Call the listeners for up to this long."""

    def settle(self) -> None:
        """Acknowledge what was received, and keep receiving for `SETTLE_S`."""


class ClusterSide:
    """The `Side` of a cluster with one worker and default settings, whose client lingers."""

    name = CLUSTER

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        cluster = cleanup.enter_context(Cluster(shards=1, replicas=1, start_timeout_s=TIMEOUT_S))
        self._client = cleanup.enter_context(cluster.client(timeout_s=TIMEOUT_S, linger=True))
        self._pid: int = self._client.status()["pid"]

    def pids(self) -> list[int]:
        return [self._pid]

    def load(self, items: list[Item]) -> None:
        self._client.subscribe_many(items)

    def request(self, events: list[bytes]) -> list[list[str]]:
        return [self._client.publish(event, ids=True).ids_of(0) for event in events]

    def listen(self, name: str, topic: str, is_durable: bool, on_event: OnEvent) -> None:
        self._client.subscribe(f"topic = '{topic}'", owner=name)
        options: dict[str, Any] = {"durable": "inbox"} if is_durable else {}
        self._client.listen(name, on_notification=lambda one: on_event(one.event), **options)

    def send(self, messages: list[Message], is_durable: bool) -> None:
        for _, event in messages:
            self._client.send(event)
        self._client.flush()

    def send_batches(self, messages: list[Message], is_durable: bool) -> None:
        """Publish events in batches, which NATS has no counterpart of."""
        for batch in batches_of([event for _, event in messages]):
            self._client.publish(batch, answer="none")

    def receive(self, seconds: float) -> None:
        self._client.receive(seconds)

    def settle(self) -> None:
        end_s = time.monotonic() + SETTLE_S
        while (left_s := end_s - time.monotonic()) > 0:
            self._client.receive(left_s)
