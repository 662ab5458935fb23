"""The three clients that run side by side, each in its own process: publisher, editor and consumer."""

from __future__ import annotations

import gc
import itertools
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from benchmarks.service.sites import SITES, Form
from benchmarks.workloads.marketplace import Event
from pubsub_cluster import Client

if TYPE_CHECKING:  # another checkout may have it elsewhere
    from pubsub_cluster.client.queue_items import QueueItems

QUEUE = "alerts"
BATCHES_PER_S = 10
RECEIVE_MAX, RECEIVE_WAIT_S, LEASE_S = 1_000, 1, 600
PHASE_S_MAX = 3_600


def receive_next(client: Client, queue: str, wait_s: float, previous: QueueItems | None) -> QueueItems:
    """Acknowledge the previous notifications and receive the next, in one request."""
    return client.queue_receive(queue, max=RECEIVE_MAX, wait_s=wait_s, lease_s=LEASE_S, ack=previous)


class TrafficPlan(NamedTuple):
    """The settings of one run. `rate` and `edits` are per second, and `folder` is for its files."""

    site: str
    size: int
    seconds: int
    rate: int
    edits: int
    seed: int
    timeout_s: int
    folder: str = ""
    event_count: int = 0  # this and `pairs` are for the capacity phases
    pairs: int = 0

    @property
    def data_dir(self) -> Path:
        """The cluster's data directory."""
        return Path(self.folder, "data")

    def client(self) -> Client:
        """Connect to the cluster."""
        return Client(self.data_dir, timeout_s=self.timeout_s)

    def events(self, name: str) -> Iterator[Event]:
        """Yield events without end; those of another name differ, and have other ids."""
        rng = Random(f"{self.seed} {name}")
        for number in itertools.count():
            yield {"id": f"{name}/{number}", **SITES[self.site].event(rng, self.size)}


class Traffic(NamedTuple):
    """One phase of a run, which begins at `start_s` on the monotonic clock."""

    plan: TrafficPlan
    name: str
    start_s: float

    @property
    def prolonged(self) -> Path:
        """While this file exists, the phase goes on beyond its time."""
        return Path(self.plan.folder, f"{self.name}.prolonged")

    @property
    def published(self) -> Path:
        """This file tells the consumer that no more events come."""
        return Path(self.plan.folder, f"{self.name}.published")

    def publish(self) -> tuple[list[int], list[float]]:
        """Return the number of matches of each event, and the seconds until each batch was answered."""
        events, size = self.plan.events(self.name), self.plan.rate // BATCHES_PER_S
        counts, waits_s = [], []
        try:
            with self.plan.client() as client:
                for due_s in self._schedule(BATCHES_PER_S):
                    batch = [event | {"due": due_s} for event in itertools.islice(events, size)]
                    sleep_until(due_s)
                    found = client.publish(batch).counts
                    assert found is not None
                    counts += found.tolist()
                    waits_s.append(time.monotonic() - due_s)
        finally:
            self.published.touch()
        return counts, waits_s

    def edit(self) -> tuple[dict[str, Form], list[float]]:
        """Return the last form of each user who has edited, and the seconds until each edit was stored."""
        rng, forms, waits_s = Random(f"{self.plan.seed} edits {self.name}"), {}, []
        with self.plan.client() as client:
            for due_s in self._schedule(self.plan.edits):
                user = f"u{rng.randrange(self.plan.size)}"
                forms[user] = SITES[self.plan.site].form(rng, self.plan.size)
                sleep_until(due_s)
                client.subscribe(forms[user].expression(), id=user, owner=user, replace=True)
                waits_s.append(time.monotonic() - due_s)
        return forms, waits_s

    def consume(self) -> tuple[dict[str, list[str]], list[float]]:
        """Return the notified users by event id, and the delay of each notification in seconds."""
        users: dict[str, list[str]] = defaultdict(list)
        delays_s, items = [], None
        with self.plan.client() as client:
            while time.monotonic() < self.start_s + PHASE_S_MAX:
                wait_s = 0 if self.published.exists() else RECEIVE_WAIT_S
                items = receive_next(client, QUEUE, wait_s, items)
                now_s = time.monotonic()
                for item in items:
                    users[item.event["id"]] += item.ids
                    delays_s.append(now_s - item.event["due"])
                if not (items or wait_s):
                    break
            if items:
                client.queue_ack(QUEUE, items)
        return users, delays_s

    def _schedule(self, rate: int) -> Iterator[float]:
        """Yield when calls are due. A caller that falls behind ends at twice the planned time."""
        for tick in range(PHASE_S_MAX * rate):
            is_late = time.monotonic() > self.start_s + 2 * self.plan.seconds
            if (is_late or tick >= self.plan.seconds * rate) and not self.prolonged.exists():
                return
            yield self.start_s + tick / rate


def sleep_until(moment_s: float) -> None:
    """Wait for a time of the monotonic clock."""
    time.sleep(max(0.0, moment_s - time.monotonic()))


def prepare() -> None:
    """Set up a client's process. Its garbage collections would count as the cluster's delays."""
    gc.disable()
