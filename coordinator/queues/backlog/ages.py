"""Finds how long a queue's oldest notification has waited, without reading its backlog."""

import heapq
import math

from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import Share


class Ages:
    """The ages of one named queue's notifications."""

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        # A heap of the shares below `_timed` that have replaced something. A time may be too early by now.
        self._successors: list[tuple[float, int]] = []
        self._since_s: dict[int, float] = {}  # by the last sequence: the time of the entry that counts
        self._timed = 0

    def oldest_s(self) -> float | None:
        """Return when the oldest notification was queued that is neither settled nor dead.

        One that has replaced another counts from that one, as its digest does.
        """
        share = next(self.queue.shares.waiting_since(0), None)
        if share is None or share.first > self.queue.kept:
            return None
        self.note_successors()
        is_merged = share.record.chunk_delays_s is not None
        since_s = share.earliest_s(self.queue.head) if is_merged else share.record.queued_s
        return min(since_s, self._oldest_successor_s())

    def note_successors(self) -> None:
        """Look at the new shares. Doing so at each commit keeps `oldest_s` short."""
        queue = self.queue
        for new in queue.shares.since(self._timed) if queue.is_keyed_digest else ():
            if new.first > queue.kept:
                break
            if new.held_s is not None:
                self._time_successor(new, new.earliest_s(queue.head))
        self._timed = queue.kept + 1
        if len(self._successors) > 2 * len(queue.shares):
            before, self._since_s = self._since_s, {}
            for last, at_s in before.items():
                if (share := queue.shares.find(last)) is not None:  # it may have been merged with others
                    self._since_s[share.last] = min(at_s, self._since_s.get(share.last, math.inf))
            self._successors = sorted(zip(self._since_s.values(), self._since_s, strict=True))

    def revived(self, share: Share, sequence: int) -> None:
        """Take a dead letter that waits again."""
        since_s = share.since_s(sequence)
        if share.held_s is not None and since_s < self._since_s.get(share.last, math.inf):
            self._time_successor(share, since_s)

    def _time_successor(self, share: Share, since_s: float) -> None:
        self._since_s[share.last] = since_s
        heapq.heappush(self._successors, (since_s, share.last))

    def _oldest_successor_s(self) -> float:
        queue, heap = self.queue, self._successors
        while heap:
            known_s, last = heap[0]
            if (share := queue.shares.find(last)) is None:
                self._since_s.pop(last, None)
            elif known_s == self._since_s.get(last):
                if (since_s := share.earliest_s(queue.head)) <= known_s:
                    return since_s
                self._time_successor(share, since_s)
            heapq.heappop(heap)
        return math.inf
