"""Decides how a checkpoint stores attempts and acknowledgements, so that its cost follows what has changed.

A *snapshot* (`Progress`) has all states of one share. Writing one for each changed share would be too much
for a few changes in a large batch, or for a digest with one notification in each of many shares. So the
changes go into a *journal*, and each earns credit towards snapshots, the longest unsaved share first. An
entry of the journal is deleted once all of its shares have a later snapshot, or are closed.

A start applies the journal to the snapshots. That may repeat changes that a snapshot has, which is harmless:
each sets a state outright, and none takes back a settlement.
"""

from collections import OrderedDict
from collections.abc import Sequence

from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import Share
from pubsub_cluster.coordinator.queues.backlog.stored import JournalEntry, Progress, StateChange

# The unit of credit is one changed notification.
CHECKPOINT_CREDIT, SNAPSHOT_COST, STATES_PER_CREDIT = 256, 32, 16


class ProgressLog:
    """The changes that are not in a snapshot yet.

    Attributes
    ----------
    changed : dict of Share to Queue
        Since the last checkpoint. Code that adds a share must `note` the change, or close the share.
    """

    def __init__(self) -> None:
        self.changed: dict[Share, Queue] = {}
        self._changes: list[tuple[Queue, StateChange]] = []
        self._urgent: dict[Share, Queue] = {}
        self._unsaved: OrderedDict[Share, tuple[Queue, int]] = OrderedDict()  # with the first entry it needs
        self._start = self._next = 1  # the journal's numbers
        self._credit = 0

    def note(self, queue: Queue, sequences: Sequence[int], state: int, error: str | None = None) -> None:
        """Take the new state of ascending notifications."""
        self._changes.append((queue, StateChange(queue.number, sequences, state, error)))

    def save(self, queue: Queue, share: Share) -> None:
        """Have the next checkpoint take a snapshot, after a change that is not noted."""
        self.changed[share] = self._urgent[share] = queue

    def closed(self, share: Share) -> None:
        """Forget a share that needs no journal any more."""
        self._unsaved.pop(share, None)

    def replayed(self, number: int) -> None:
        """Take note that the changes since the last call came from this stored entry."""
        self._changes, self._next = [], number + 1
        for share, queue in self.changed.items():
            if not share.open_count:
                self._urgent[share] = queue
            elif share not in self._unsaved:
                self._unsaved[share] = queue, number
        self.changed = {}

    def take(self) -> tuple[list[Progress], list[JournalEntry], int]:
        """Return the `progress`, `journal` and `journal_start` of a checkpoint."""
        saved, unsaved = self._urgent, self._unsaved
        for share, queue in self.changed.items():
            if not share.open_count:
                saved[share] = queue
            elif share not in unsaved:
                unsaved[share] = queue, self._next
        for share in saved:
            unsaved.pop(share, None)
        changes = [one for queue, one in self._changes if one.sequences[-1] >= queue.head]
        self._credit += CHECKPOINT_CREDIT + sum([len(one.sequences) for one in changes])
        while unsaved and (cost := _cost(next(iter(unsaved)))) <= self._credit:
            share, (saved[share], _) = unsaved.popitem(last=False)
            self._credit -= cost
        journal = [JournalEntry(self._next, changes)] if unsaved and changes else []
        self._next += len(journal)
        before, self._start = self._start, next(iter(unsaved.values()))[1] if unsaved else self._next
        self.changed, self._urgent, self._changes = {}, {}, []
        if not unsaved:
            self._credit = 0
        snapshots = [
            snapshot_of(queue, share)
            for share, queue in saved.items()
            if share.record.shares and share.last >= queue.head
        ]
        return snapshots, journal, self._start if self._start > before else 0


def _cost(share: Share) -> int:
    return SNAPSHOT_COST + share.entry_count // STATES_PER_CREDIT + share.dead_count


def snapshot_of(queue: Queue, share: Share) -> Progress:
    """Return all progress of a share."""
    if not share.open_count:
        return Progress(share.record.number, queue.number, None, None)
    # The error of a dropped dead letter may name an owner who has been erased.
    errors = {at: text for at, text in (share.errors or {}).items() if at >= queue.head}
    return Progress(
        share.record.number,
        queue.number,
        share.own_states().tobytes(),
        errors or None,
        None if share.offsets is None else share.offsets.tobytes(),
    )
