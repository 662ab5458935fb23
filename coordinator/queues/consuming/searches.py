"""Finds a named queue's waiting notifications, to list, skip or discard them.

Only the stored chunks say who owns a notification, so a search may have to read the whole backlog. It does so
in steps, and ends after `SEARCH_S_MAX`. The client continues where it has ended.
"""

import time
from collections import defaultdict, deque

from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.shares import Share
from pubsub_cluster.coordinator.queues.store.chunk_cache import ChunkCache, chunks_since
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import SearchAction, Waiting

STEP_ROWS = 10_000
ROWS_PER_VISIT = 20  # visiting a chunk or a share costs about as much as this many rows
SEARCH_S_MAX = 1.0


class Search:
    """One request's search of the sequences above `after`, up to `through`.

    Attributes
    ----------
    wanted : deque of int, or None
        The only sequences to look at, ascending.
    listed : list of int
        What ``waiting`` has found.
    count : int
        What ``skip`` or ``discard`` has changed.
    """

    def __init__(self, leases: Leases, cache: ChunkCache, action: SearchAction, options: Waiting) -> None:
        self.leases, self._cache, self.action, self.options = leases, cache, action, options
        kept = leases.queue.kept
        self.after, self.through = (
            options.after,
            kept if options.through is None else min(options.through, kept),
        )
        self.wanted = None if options.sequences is None else deque(sorted(options.sequences))
        self.listed: list[int] = []
        self.count = 0

    @property
    def next(self) -> int | None:
        """The `after` with which to continue, or None at the end."""
        return self.after if self.after < self.through else None

    @property
    def is_over(self) -> bool:
        """Whether it has reached the end, or filled its page."""
        return self.next is None or len(self.listed) >= self.options.max

    def next_run(self) -> tuple[Share, int, int] | None:
        """Return the share and sequence of the next waiting notification, and how many to read from there."""
        if self.wanted is None:
            found = self.leases.queue.first_waiting(self.after + 1)
            if found is None or found[1] > self.through:
                return None
            return *found, min(found[0].last, self.through) - found[1] + 1
        while self.wanted and (sequence := self.wanted[0]) <= self.through:
            if sequence > self.after and (share := self.leases.deliverable(sequence)) is not None:
                return share, sequence, 1
            self.wanted.popleft()
        return None

    def run(self) -> Steps[None]:
        """Search until it `is_over`, or for `SEARCH_S_MAX`; raises `StoreError`."""
        end_s = time.monotonic() + SEARCH_S_MAX
        while True:
            began_after = self.after
            missing = self._step()
            if self.is_over:
                break
            # Only a step that has advanced may be the last, or a busy cluster would never get any further.
            if self.after > began_after and time.monotonic() >= end_s:
                return
            if missing is None:
                yield None
            else:
                share, sequence = missing
                following = chunks_since(self.leases.queue, sequence)
                yield from self._cache.fetch(share.record, share.chunk_of(sequence), following)
        if self.options.all_owners:  # the retry delays of what has been discarded must end
            for count, owner in enumerate(self.leases.lanes.indexed_owners(), 1):
                self.leases.lanes.tidy(owner, self.through, time.monotonic())
                if count % (STEP_ROWS // ROWS_PER_VISIT + 1) == 0:
                    yield None
            yield from self.leases.lanes.reschedule(ends_delays=False)  # frees the emptied lanes

    def _step(self) -> tuple[Share, int] | None:
        """Look at the next notifications; return one whose chunk must be read first."""
        found: defaultdict[str, set[int]] = defaultdict(set)  # by owner
        left, missing = STEP_ROWS, None
        while left > 0 and not self.is_over and missing is None:
            if (run := self.next_run()) is None:
                self.after = self.through
            elif (row_count := self._visit(*run, found)) is None:
                missing = run[:2]
            else:
                left -= ROWS_PER_VISIT + row_count
        change = self.leases.skip if self.action == "skip" else self.leases.discard
        self.count += change(found, time.monotonic()) if found else 0
        return missing

    def _visit(self, share: Share, first: int, count_max: int, found: dict[str, set[int]]) -> int | None:
        """Look at the notifications from `first` on; return the rows read, or None for a missing chunk."""
        options = self.options
        if options.all_owners and first + count_max > share.last:  # no need to read it
            self.count += self.leases.discard_share(share)
            self.after = share.last
            return 0
        run = share.run(first, min(count_max, STEP_ROWS))
        if (chunk := self._cache.get(share.record, run.chunk)) is None:
            return None
        for sequence, owner in zip(run.sequences, chunk.owners(run.rows), strict=True):
            self.after = sequence
            if options.owner in (None, owner):
                if self.action != "waiting":
                    found[owner].add(sequence)
                    continue
                self.listed.append(sequence)
                if self.is_over:
                    break
        return len(run.rows)


def digest_due_s(leases: Leases, cache: ChunkCache, owner: str) -> Steps[float | None]:
    """Return when an owner's waiting notifications are due, if it has any; raises `StoreError`.

    It reads only a step beyond the lanes, which is all of a digest except shortly after a start.
    """
    after = leases.lanes.indexed - 1
    options = Waiting(after=after, max=STEP_ROWS, owner=owner, through=after + STEP_ROWS)
    yield from (search := Search(leases, cache, "waiting", options)).run()
    return leases.lanes.due_s_of(owner, search.listed)
