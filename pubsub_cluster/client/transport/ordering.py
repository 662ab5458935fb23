"""Reorders an owner's notifications by sequence number and counts losses.

Unicast and multicast messages can overtake each other, so a gap may still be filled. It counts as lost only
once `client.gaps` has established that nothing more is in transit, and is then reported with the next
notification. Duplicates are discarded. Does no I/O.
"""

import heapq
from typing import Any

from pubsub_cluster.client.notifications import Notification

HELD_MAX = 100_000
"""Notifications that wait for earlier ones, as many as a listener queues; with more, the gap is given up."""


class ReorderBuffer:
    """Holds out-of-order notifications of one owner.

    Attributes
    ----------
    has_two_paths : bool
        False with a single transport, which preserves order: a gap is then a loss at once.
    repeated_count : int
        Duplicates discarded.
    lost_count : int
    interruptions : int
        How often the numbering started anew, so that losses in between cannot be counted.
    """

    def __init__(self, has_two_paths: bool = False) -> None:
        self.has_two_paths = has_two_paths
        self.repeated_count = self.lost_count = self.interruptions = 0
        self._source: Any = None
        self._next: int | None = None
        self._lost = 0
        self._held: dict[int, Notification] = {}
        self._order: list[int] = []  # a heap of the same sequences
        self._sent_below = self._marked = -1

    def begin(self, source: Any, sequence: int) -> list[Notification]:
        """Start at `sequence` if `source`, which identifies the counter, is new; return what was held.

        With the same source the numbering continues, and what is missing before `sequence` is a gap.
        """
        if source == self._source:
            self._sent_below = sequence
            return self._ready(-1 if self.has_two_paths else sequence)
        ready = [self._release() for _ in range(len(self._order))]
        self.interruptions += self._source is not None
        self._source, self._next = source, sequence
        self._sent_below = self._marked = -1
        return ready

    def passes(self, sequence: int, count: int = 1) -> bool:
        """Fast path: advance and return True if `count` from `sequence` on are next. Otherwise use `take`."""
        if sequence != self._next or self._held or self._lost:
            return False
        self._next = sequence + count
        return True

    def take(self, notification: Notification) -> list[Notification]:
        """Add a notification; return those that are ready, in order."""
        sequence = notification.sequence
        if self._next is None:
            self._next = sequence
        if sequence < self._next or sequence in self._held:
            self.repeated_count += 1
            return []
        self._held[sequence] = notification
        heapq.heappush(self._order, sequence)
        return self._ready(-1 if self.has_two_paths else sequence)

    @property
    def has_gap(self) -> bool:
        """True while a notification that the cluster has numbered is neither here nor counted as lost."""
        return bool(self._order) or (self._next is not None and self._next < self._sent_below)

    def mark(self) -> None:
        """Remember the present gaps: the cluster has already sent or dropped what they lack."""
        self._marked = max([self._sent_below, *self._order])

    def give_up_gaps(self) -> list[Notification]:
        """Count the marked gaps as lost; return the notifications that are ready."""
        return self._ready(self._marked)

    def _ready(self, complete_to: int) -> list[Notification]:
        ready: list[Notification] = []
        order = self._order
        while True:
            if order and (order[0] == self._next or order[0] <= complete_to or len(order) > HELD_MAX):
                ready.append(self._release())
            elif self._next is not None and self._next < complete_to:
                self._skip_to(complete_to)
            else:
                return ready

    def _skip_to(self, sequence: int) -> None:
        assert self._next is not None
        self._lost += sequence - self._next
        self.lost_count += sequence - self._next
        self._next = sequence

    def _release(self) -> Notification:
        """Return the first that is held; what lies before it is lost."""
        sequence = heapq.heappop(self._order)
        self._skip_to(sequence)
        self._next = sequence + 1
        return self._with_loss(self._held.pop(sequence))

    def _with_loss(self, notification: Notification) -> Notification:
        lost, self._lost = self._lost, 0
        return notification._replace(dropped=notification.dropped + lost) if lost else notification
