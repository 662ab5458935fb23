"""A stand-in for the outbox's store."""

from collections import defaultdict

from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import (
    Checkpoint,
    RecordHeader,
    StoredQueue,
)


class Disk:
    """The stored records, and the pending writes in the order in which the writer thread would run them."""

    def __init__(self) -> None:
        self.receivers: dict[int, StoredQueue] = {}
        self.records: dict[int, RecordHeader] = {}
        self.last_receiver = 0
        self.definitions = {}
        self.progress = defaultdict(dict)
        self.journal = []

    def keep(self, header: RecordHeader) -> None:
        self.records[header.number] = header

    def settle(self, settled: Checkpoint) -> None:
        for row in settled.queues:
            self.receivers[row.number] = row
        for one in settled.progress:
            self.progress[one.record][one.queue] = one
        self.journal = [
            one for one in (*self.journal, *settled.journal) if one.number >= settled.journal_start
        ]
        for number in settled.finished:
            self.records.pop(number, None)
            self.progress.pop(number, None)

    def restored(self, bounds: OutboxQuotas) -> Outbox:
        outbox = Outbox(bounds)
        outbox.restore(
            [(row, self.definitions.get(row.number)) for row in self.receivers.values()],
            [(header, self.progress[header.number]) for header in self.records.values()],
            self.last_receiver,
            journal=self.journal,
        )
        return outbox
