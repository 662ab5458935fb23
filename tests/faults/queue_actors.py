"""The publishers of `queue_faults`, and what kills and restarts its coordinator."""

import random
import threading
import time
from pathlib import Path
from typing import NamedTuple

from outcome import Outcome

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import PubSubError, ReplyTimeoutError, StartError

PATIENCE_S = 60.0
SILENCE_S = 0.5  # before a client probes the cluster; short, so more restarts fit into a run
POINTS = (
    *("outbox.write", "outbox.report", "client.send", "client.message"),
    *("store.write", "slab.write", "page.read", "child.message"),
)
START_POINTS = ("lock.take", "segment.create", "store.replay", "child.spawn", "child.message")
STARTS_MAX = 20
POINT_WAIT_S = 2.0


class Key(NamedTuple):
    """The identity of a published event."""

    publisher: str
    batch_id: str
    event_index: int


def wait_for_cluster(client: Client) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            client.hello()
            return
        except ReplyTimeoutError:  # no socket file during a start
            if time.monotonic() > deadline_s:
                raise
            time.sleep(0.05)


class Publisher(threading.Thread):
    """Publishes throughout the run and records which batches were answered."""

    PAUSE_S_MAX = 0.01

    def __init__(self, data_dir: Path, number: int, seed: int, outcome: Outcome) -> None:
        super().__init__(daemon=True)
        self._data_dir, self._name, self._outcome = data_dir, f"publisher{number}", outcome
        self._draw = random.Random(f"{number}-{seed}")
        self.sent: dict[Key, int] = {}
        self.waits: list[tuple[float, float]] = []
        self.answered: set[Key] = set()
        self.stopping = threading.Event()

    def run(self) -> None:
        """Publish until stopped."""
        try:
            with Client(self._data_dir, timeout_s=PATIENCE_S, publisher=self._name) as client:
                wait_for_cluster(client)
                number = 0
                while not self.stopping.is_set():
                    number += 1
                    begin_s = time.monotonic()
                    self._publish(client, f"b{number}")
                    self.waits.append((begin_s, time.monotonic()))
                    self.stopping.wait(self.PAUSE_S_MAX * self._draw.random())
        except Exception as error:
            self._outcome.violations.append(f"{self._name} ended: {type(error).__name__}: {error}")

    def _publish(self, client: Client, batch_id: str) -> None:
        values = [self._draw.randrange(100) for _ in range(self._draw.choice((1, 2, 20)))]
        keys = {Key(self._name, batch_id, idx): value for idx, value in enumerate(values)}
        self.sent.update(keys)
        try:
            client.publish([{"value": value} for value in values], answer="none", batch_id=batch_id)
        except PubSubError as error:
            self._outcome.violations.append(f"batch {batch_id} of {self._name} was not answered: {error}")
            return
        self.answered.update(keys)
        self._outcome.counts["batches answered"] += 1


class Killer:
    """Kills the coordinator, at a fault point or at random, and restarts it."""

    def __init__(
        self, cluster: Cluster, points: Path, draw: random.Random, outcome: Outcome, starts_killed: float
    ) -> None:
        self._cluster, self._points, self._draw, self._outcome = cluster, points, draw, outcome
        self._starts_killed = starts_killed

    def kill(self) -> None:
        """Kill the coordinator, half of the time at a fault point, and restart it until it serves."""
        point = None
        if self._draw.random() < 0.5:
            point = self._points / f"{self._draw.choice(('before', 'after'))}.{self._draw.choice(POINTS)}"
            point.touch()
            deadline_s = time.monotonic() + POINT_WAIT_S
            while point.exists() and time.monotonic() < deadline_s:
                time.sleep(0.002)
        self._count(point)
        for _ in range(STARTS_MAX):
            if self._start():
                return
        raise AssertionError("the coordinator was never ready")

    def _start(self) -> bool:
        self._cluster.kill()
        point = self._points / f"before.{self._draw.choice(START_POINTS)}"
        if self._draw.random() < self._starts_killed:
            point.touch()
        try:
            self._cluster.start()
        except StartError:
            if not self._taken(point):
                raise
        else:
            if not self._taken(point):
                return True
        self._outcome.kills["coordinator"] += 1
        self._outcome.named[point.name] += 1
        return False

    def _count(self, point: Path | None) -> None:
        self._outcome.kills["coordinator"] += 1
        if point is not None and self._taken(point):
            self._outcome.named[point.name] += 1

    def _taken(self, point: Path) -> bool:
        """Disarm a fault point; return whether a process had reached it."""
        point.unlink(missing_ok=True)
        taken = list(self._points.glob(f"{point.name}.*"))
        for path in taken:
            path.unlink()
        return bool(taken)


def wait_for_progress(threads: list[Publisher], outcome: Outcome) -> None:
    """Wait until something was published, so that a kill can lose data."""
    before = outcome.counts["batches answered"]
    deadline_s = time.monotonic() + PATIENCE_S
    while outcome.counts["batches answered"] < before + 5 * len(threads):
        if time.monotonic() > deadline_s or outcome.violations:
            raise TimeoutError("the cluster is stuck")
        time.sleep(0.005)
