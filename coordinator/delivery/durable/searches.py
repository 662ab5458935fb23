"""Finds a named queue's waiting notifications, to list, skip or discard them.

Only the stored chunks say who owns a notification, so a search may have to read the whole backlog. It does so
in short turns between other work, and ends after `SEARCH_S_MAX`. The client continues where it has ended.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field

from pubsub_cluster.base.errors import BusyError, StoreError
from pubsub_cluster.coordinator.delivery.durable.chunk_cache import ChunkCache, chunks_since
from pubsub_cluster.coordinator.delivery.durable.leases import Leases
from pubsub_cluster.coordinator.delivery.durable.shares import DEAD, Share
from pubsub_cluster.protocol.queues import SearchAction, Waiting

ROWS_PER_TURN = 10_000
ROWS_PER_STEP = 20  # visiting a chunk or a share costs about as much as this many rows
SEARCH_S_MAX = 1.0
SEARCHES_MAX = 256  # per tenant


@dataclass(slots=True, eq=False)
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
    untidy : list of str, or None
        After everything has been discarded, the owners whose retry delays are still to be ended.
    """

    leases: Leases
    action: SearchAction
    options: Waiting
    done: Callable[[Search, StoreError | None], None]
    end_s: float
    after: int
    through: int
    wanted: deque[int] | None
    listed: list[int] = field(default_factory=list)
    count: int = 0
    untidy: list[str] | None = None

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
            found = self.leases.first_waiting(self.after + 1)
            if found is None or found[1] > self.through:
                return None
            return *found, min(found[0].last, self.through) - found[1] + 1
        while self.wanted and (sequence := self.wanted[0]) <= self.through:
            if sequence > self.after and (share := self.leases.deliverable(sequence)) is not None:
                return share, sequence, 1
            self.wanted.popleft()
        return None


class Searches:
    """The searches in progress. They take turns."""

    def __init__(self, cache: ChunkCache) -> None:
        self._cache = cache
        self._ready: deque[Search] = deque()
        self._reading: list[Search] = []
        self._counts: Counter[str] = Counter()  # by tenant

    @property
    def busy(self) -> bool:
        """True when there is work to do at once."""
        return bool(self._ready)

    def start(
        self,
        leases: Leases,
        action: SearchAction,
        options: Waiting,
        done: Callable[[Search, StoreError | None], None],
        now_s: float,
    ) -> None:
        """Begin a search of what is queued now, which ends by calling `done`; raises `BusyError`."""
        queue = leases.queue
        if self._counts[queue.tenant] >= SEARCHES_MAX:
            raise BusyError(
                "too many requests are searching the tenant's queues",
                limit=SEARCHES_MAX,
                remedy="Retry after `retry_after_s`.",
                retry_after_s=SEARCH_S_MAX,
            )
        self._counts[queue.tenant] += 1
        through = queue.kept if options.through is None else min(options.through, queue.kept)
        wanted = None if options.sequences is None else deque(sorted(options.sequences))
        end_s = now_s + SEARCH_S_MAX
        self._ready.append(Search(leases, action, options, done, end_s, options.after, through, wanted))

    def work(self, now_s: float) -> None:
        """Give one search a turn."""
        if self._ready:
            self._turn(self._ready.popleft(), now_s)

    def on_read(self, error: StoreError | None) -> None:
        """Continue the searches that were waiting for the disk."""
        reading, self._reading = self._reading, []
        if error is None:
            self._ready += reading
        else:
            for search in reading:
                self._finish(search, error)

    def _turn(self, search: Search, now_s: float) -> None:
        found: defaultdict[str, set[int]] = defaultdict(set)  # by owner
        left, missing, began_after = ROWS_PER_TURN, None, search.after
        while left > 0 and not search.is_over and missing is None:
            if (run := search.next_run()) is None:
                search.after = search.through
            elif (row_count := self._visit(search, *run, found)) is None:
                missing = run[1]
            else:
                left -= ROWS_PER_STEP + row_count
        change = search.leases.skip if search.action == "skip" else search.leases.discard
        search.count += change(found, now_s) if found else 0
        if search.is_over and search.options.all_owners and not _tidy(search, now_s):
            self._ready.append(search)
        # Only a turn that has advanced may be the last, or a busy cluster would never get any further.
        elif search.is_over or (now_s >= search.end_s and search.after > began_after):
            self._finish(search, None)
        elif missing is None:
            self._ready.append(search)
        else:
            try:
                self._cache.request(chunks_since(search.leases.queue, missing))
                self._reading.append(search)
            except StoreError as error:
                self._finish(search, error)

    def _visit(
        self, search: Search, share: Share, first: int, count_max: int, found: dict[str, set[int]]
    ) -> int | None:
        """Look at the notifications from `first` on; return the rows read, or None for a missing chunk."""
        options = search.options
        if options.all_owners and first + count_max > share.last:  # no need to read it
            search.count += search.leases.discard_share(share)
            search.after = share.last
            return 0
        chunk, rows = share.run(first, min(count_max, ROWS_PER_TURN))
        if (selected := self._cache.select(share.record, chunk, rows)) is None:
            return None
        states = share.states
        for sequence, row in enumerate(selected[1], first):
            search.after = sequence
            if options.owner in (None, row.owner) and not (states and states[sequence - share.first] >= DEAD):
                if search.action != "waiting":
                    found[row.owner].add(sequence)
                    continue
                search.listed.append(sequence)
                if search.is_over:
                    break
        return len(rows)

    def _finish(self, search: Search, error: StoreError | None) -> None:
        self._counts[search.leases.queue.tenant] -= 1
        search.done(search, error)


def _tidy(search: Search, now_s: float) -> bool:
    """Tidy the lanes of some owners; return whether all are done."""
    if search.untidy is None:
        search.untidy = search.leases.indexed_owners()
    for _ in range(min(len(search.untidy), ROWS_PER_TURN // ROWS_PER_STEP + 1)):
        search.leases.tidy(search.untidy.pop(), search.through, now_s)
    return not search.untidy
