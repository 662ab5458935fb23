"""Drives a `DurableService` over a directory, without sockets or a cluster."""

import select
import sqlite3
import time
from array import array
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import orjson

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.client.queue_items import QueueItems, items_of
from pubsub_cluster.coordinator.handlers.receivers import ReceiverHandler
from pubsub_cluster.coordinator.queues.backlog.chunks import chunk_of
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader, StoredShare
from pubsub_cluster.coordinator.queues.routing.intake import Routed
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.queues.store import outbox_store
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.coordinator.runner import Runner
from pubsub_cluster.protocol.blocks import Block, Row
from pubsub_cluster.protocol.messages import Message, parse_message
from pubsub_cluster.protocol.queues import QueueSettings, Receive, Settle

WAIT_S_MAX = 60.0
TICK_S = 0.2  # of the service's clock, so that all its periodic work is due in each turn


def stage(outbox: Outbox, batch_id: str, counts: dict[str, int], size_bytes: int = 1, record_bytes: int = 1):
    """Stage `counts[owner]` notifications of `size_bytes` each; return the header, or None if none is new."""
    shares = [
        StoredShare(queue.number, count, count * size_bytes, None, content_hash=count)
        for owner, count in counts.items()
        for queue in outbox.queues.taking(owner)
        if queue.is_open
    ]
    header = RecordHeader(0, "p", batch_id, 7, shares, [max(counts.values())], [record_bytes])
    header = outbox.without_known(header)
    return outbox.stage(header) if header.shares else None


def personal_receiver(outbox: Outbox, owner: str, name: str = "mailer"):
    """Return a new receiver that drops when it is full."""
    receiver = outbox.make(owner, name)
    receiver.is_open = True
    outbox.mark_bound(receiver)
    return receiver


def keep(service: DurableService, batch_id: str, events: list[bytes], owners=("ann",), fingerprint=0) -> int:
    """Store a notification for each event and owner, one chunk per event; return the record's number."""
    blocks = [
        Block(
            "p",
            batch_id,
            0,
            {index: event},
            [Row(index, unqualified(owner), (7,), ("s7",)) for owner in owners],
        )
        for index, event in enumerate(events)
    ]
    places = {}
    for place, owner in enumerate(owners * len(events)):
        for queue in service.outbox.queues.taking(owner):
            places.setdefault(queue, array("I")).append(place)
    size_bytes = sum(len(event) + 32 for event in events)
    shares = [
        StoredShare(q.number, len(own), size_bytes, own.tobytes()) for q, own in places.items() if q.is_open
    ]
    return service.recorder.store_routed(
        "p", batch_id, fingerprint, Routed(list(map(chunk_of, blocks)), shares)
    )


def fail_after_commit(patch) -> None:
    """Have the writes of records raise although they are committed."""
    write = outbox_store._write

    def failing(connection, jobs, *more):
        state = write(connection, jobs, *more)
        if any(isinstance(job, outbox_store.StoredRecord) for job in jobs):
            raise sqlite3.OperationalError("disk I/O error")
        return state

    patch.setattr(outbox_store, "_write", failing)


class OutboxDriver:
    """A started service; each owner has one receiver. Use it as a context manager."""

    def __init__(self, data_dir: Path, quotas: OutboxQuotas | None = None, **options: Any) -> None:
        self.store = OutboxStore(data_dir, "full")
        self._pushes: list[dict[str, Any]] = []
        self._replies: list[dict[str, Any]] = []
        self._leases: list[Message] = []
        self._now_s = time.monotonic()
        try:
            self.service = DurableService(
                self.store,
                quotas or OutboxQuotas(),
                Runner(),
                lambda *_: None,
                lambda *_: None,
                self._send,
                **options,
            )
            self.receivers = ReceiverHandler(
                self.service, lambda *_: None, lambda _, frames: self._replies.append(orjson.loads(frames[1]))
            )
            self.service.start()
        except BaseException:
            self.store.close()
            raise
        self.status = self.receivers.status

    def __enter__(self) -> OutboxDriver:
        return self

    def __exit__(self, *_: object) -> None:
        self.service.close()

    def _send(self, _: bytes, frames: list[Any]) -> bool:
        if (message := parse_message(frames)).op == "reply":
            self._leases.append(message)
        else:
            self._pushes.append(message.header)
        return True

    def until(self, condition: Callable[[], object]) -> None:
        """Run the service until a condition holds."""
        deadline_s = time.monotonic() + WAIT_S_MAX
        while True:
            self._now_s += TICK_S
            runner = self.service.runner
            runner.begin_turn(self._now_s)
            self.service.poll()
            self.service.tick(self._now_s)
            while self.service.busy or not runner.wait_s(self._now_s):
                self.service.work(self._now_s)
                runner.work()
            if condition():
                return
            assert time.monotonic() < deadline_s, self.status()
            select.select([self.service.wake_fd], [], [], 0.01)

    def run(self, steps: Iterable[Callable[[], object] | None], between: Callable[[], object] = bool) -> None:
        """Do work in steps, with a turn of the service and a call of `between` after each."""
        for condition in steps:
            self.until(condition or (lambda: True))
            between()

    def result_of(self, steps):
        """Do work in steps, and run the service only while the work waits."""
        while True:
            try:
                pause = next(steps)
            except StopIteration as end:
                return end.value
            if callable(pause) and not pause():
                self.until(pause)

    def _reply(self, immediate: dict[str, Any] | None) -> dict[str, Any]:
        if immediate is not None:
            return immediate
        self.until(lambda: self._replies)
        return self._replies.pop()

    def create(self, owner: str, is_bound: bool = False) -> None:
        """Create an owner's receiver and leave it disconnected."""
        assert "error" not in self._reply(
            self.receivers.listen(b"c", "r", owner, "mailer", None, is_bound=is_bound)
        )
        self.receivers.unlisten(b"c", owner, "mailer")

    def create_queue(self, name: str, **settings: Any) -> None:
        """Create a named queue."""
        queue = self.service.create(
            "", name, lambda number: Definition(number, "default", "t", QueueSettings(**settings)), bool
        )
        self.until(lambda: queue.is_open)

    def lease(self, name: str, **options: Any) -> QueueItems:
        """Return what a named queue has ready, as `Client.queue_receive` does."""
        queue = self.service.outbox.queues.named("default", name)
        while True:
            self.service.consumers.receive(queue, b"c", "r", Receive(lease_s=1e6, **options), self._now_s)
            self.until(lambda: self._leases)
            if (items := items_of(reply := self._leases.pop())) or not reply.header["more"]:
                return items

    def settle(self, name: str, action: str, items: Any) -> None:
        """Settle leased items."""
        queue = self.service.outbox.queues.named("default", name)
        self.service.consumers.settle(queue, Settle(action, [item.receipt for item in items]), self._now_s)

    def forget(self, owner: str) -> None:
        """Remove an owner's receiver."""
        assert self._reply(self.receivers.forget(b"c", "r", owner, "mailer")).get("forgotten")

    def publish(
        self, batch_id: str, events: list[Any], owners: tuple[str, ...] = ("ann",), fingerprint: int = 0
    ) -> StoreError | None:
        """Queue events for owners; return the error of the commit."""
        record = keep(self.service, batch_id, list(map(orjson.dumps, events)), owners, fingerprint)
        if not record:
            return None
        errors: list[StoreError | None] = []
        self.service.recorder.when_kept(record, errors.append)
        self.until(lambda: errors)
        return errors[0]

    def receive(self, owner: str) -> list[tuple[int, str, Any]]:
        """Return sequence, batch id and event of all that waits for an owner; acknowledge nothing."""
        receiver = self.service.outbox.queues.find(owner, "mailer")
        assert receiver is not None
        self._pushes.clear()
        self.receivers.listen(b"c", "r", owner, "mailer", 10_000)
        self.until(lambda: not any(receiver.shares.since(receiver.pushed)))
        self.receivers.unlisten(b"c", owner, "mailer")
        return [
            (one["sequence"], push["batch_id"], one["event"])
            for push in self._pushes
            for one in push["events"]
        ]

    def acknowledge(self, owner: str, sequence: int) -> None:
        """Acknowledge up to a sequence, and wait until that is stored."""
        receiver = self.service.outbox.queues.find(owner, "mailer")
        assert receiver is not None
        self.receivers.acknowledge(receiver.number, sequence)
        self.until(lambda: not self.service._is_checkpointing)
