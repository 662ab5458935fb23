"""Drives the durable delivery service."""

import select
import sqlite3
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import orjson

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.handlers.receivers import ReceiverHandler
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.coordinator.runner import Runner
from tests.support.outbox_driver import keep

WAIT_S_MAX = 60.0


class Harness:
    """A service over a directory, with everything that it sends."""

    def __init__(self, data_dir: Path, bounds: OutboxQuotas = OutboxQuotas()) -> None:  # noqa: B008
        self.pushes: dict[bytes, list[dict[str, Any]]] = defaultdict(list)
        self.replies: list[tuple[bytes, dict[str, Any]]] = []
        self.kept: list[tuple[int, StoreError | None]] = []
        self.room: dict[bytes, bool | None] = {}  # None: the connection is gone
        self.now_s = 100.0
        self.store = OutboxStore(data_dir, "full")
        self.delivery = Dispatcher(self._send)
        self.service = DurableService(
            self.store,
            bounds,
            Runner(),
            lambda *_: [],
            self.delivery.pushed,
            self._send,
        )
        self.receivers = ReceiverHandler(
            self.service,
            self.delivery.keep,
            lambda identity, frames: self.replies.append((identity, orjson.loads(frames[1]))),
        )

    def start(self) -> Harness:
        self.service.start()
        return self

    def _send(self, identity: bytes, frames: list[Any]) -> bool:
        room = self.room.get(identity, True)
        if room is None:
            raise ConnectionError
        if room:
            self.pushes[identity].append(orjson.loads(frames[1]))
        return room

    def until(self, condition: Callable[[], bool]) -> None:
        """Run the service and advance time until a condition holds."""
        for _ in range(1_000):
            self.now_s += 0.06
            self.service.runner.begin_turn(self.now_s)
            self.service.runner.work()
            self.service.tick(self.now_s)
            while self.service.busy:
                self.service.work(0.0)
            if condition():
                return
            readable, _, _ = select.select([self.service.wake_fd], [], [], WAIT_S_MAX / 1_000)
            if readable:
                self.service.poll()
        raise AssertionError("not in time")

    def listen(self, identity: bytes, owner: str = "ann", name: str = "a", window: int = 10) -> int:
        """Listen, wait for the answer, return the receiver's number."""
        reply = self.receivers.listen(identity, "r", owner, name, window)
        if reply is None:
            count = len(self.replies)
            self.until(lambda: len(self.replies) > count)
            reply = self.replies[-1][1]
        return int(reply["number"])

    def publish(self, batch_id: str, *prices: int, owners: tuple[str, ...] = ("ann",)) -> int:
        events = [b'{"price":%d}' % price for price in prices]
        return self.follow(keep(self.service, batch_id, events, owners, hash(prices) % 2**64))

    def follow(self, record: int) -> int:
        """Have the end of a record's commit appear in `kept`."""
        if record:
            self.service.recorder.when_kept(record, lambda error: self.kept.append((record, error)))
        return record

    def received(self, identity: bytes) -> list[tuple[int, int]]:
        """Return (sequence, price) of everything that a connection was sent."""
        events = [event for push in self.pushes[identity] for event in push["events"]]
        return [(event["sequence"], event["event"]["price"]) for event in events]

    def on_disk(self) -> int:
        with closing(sqlite3.connect(self.store.path)) as connection:
            return int(connection.execute("SELECT count(*) FROM records").fetchone()[0])

    def acknowledged_on_disk(self, number: int) -> int:
        with closing(sqlite3.connect(self.store.path)) as connection:
            value = connection.execute("SELECT value FROM receivers WHERE number = ?", [number]).fetchone()[0]
        return outbox_format._QUEUES.decode(value).acked
