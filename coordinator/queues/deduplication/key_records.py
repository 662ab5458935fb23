"""Knows when each key began and when its watched values changed, for `notify_new` and `watch`.

A key's *record* is a further entry beside its newest rank (`newest`), and those of `watched`. The queues with
the same `key` and `order_by` share it. A *stamp* is the catalogue's version and the time of an event.
Records do not expire, because a key without one would be new again.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.ordering import NO_RANK
from pubsub_cluster.alerts.transitions import SECONDS_MAX
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import distinct_with_indices, lengths_of, mixed, run_starts, with_end
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.lateness import Lateness
from pubsub_cluster.coordinator.queues.deduplication.newest import NewestRanks
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import QueuePolicies, Sharers
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.store.state.newest_rows import entries_of
from pubsub_cluster.coordinator.queues.store.state.schema import stable_hash
from pubsub_cluster.coordinator.steps import Steps

LOW_BITS = 31
"""Of a version; they share an entry with the time. After a recovery, the others need a second entry."""


class News(NamedTuple):
    """What the records say about each event of a publication, to some queues that watch the same values.

    Attributes
    ----------
    version, at_s : int64[events]
        When its key began, or last changed. The time is 0 for a key that is older than its record.
    is_change : bool[events]
    change_count : int64[events]
        Of its key in this publication, up to and including it.
    """

    queues: list[int]
    version: I8
    at_s: I8
    is_change: Mask
    change_count: I8


class KeyRecords:
    """Reads the records of one publication's keys. `entries` gathers what must be stored with it."""

    def __init__(self, matched: Matched, newest: NewestRanks, lateness: Lateness, now_s: int) -> None:
        self._matched, self._newest, self._lateness, self._now_s = matched, newest, lateness, now_s
        self.entries: list[bytes] = []

    def news(self, policies: QueuePolicies) -> Steps[list[News]]:
        """Return the news for the publisher's queues; raises `StoreError`."""
        found = []
        for sharers in policies.sharers.get(tenant_of(self._matched.publisher), {}).values():
            found += yield from self._news_of(sharers)
        return found

    def _news_of(self, sharers: Sharers) -> Steps[list[News]]:
        keys, lateness = (yield from self._matched.keys_of(sharers.key)), self._lateness
        number, own = sharers.first_queue, counted_events(sharers, keys, lateness)
        distinct, key_idx = distinct_with_indices(keys[own])
        first = yield from self._newest.find(names := names_of(sharers, distinct), self._now_s)
        is_unknown = first == NO_RANK
        high, low = divmod(self._matched.version, 1 << LOW_BITS)
        first[is_unknown] = low << 32 | self._now_s
        for order, had_rank in lateness.had_ranks:
            if number in order.queues:
                first[key_idx[had_rank[own] & is_unknown[key_idx]]] = 0
        if is_unknown.any():
            self.entries.append(entries_of(names[is_unknown], first[is_unknown], SECONDS_MAX))
        versions = first >> 32
        if high:
            highs = yield from self._newest.find(names := names_of(sharers, distinct, "", ""), self._now_s)
            highs[is_new := is_unknown & (first != 0)] = high
            self.entries.append(entries_of(names[is_new], highs[is_new], SECONDS_MAX))
            versions |= np.maximum(highs, 0) << LOW_BITS
        began, found = np.array([versions, first & SECONDS_MAX])[:, key_idx], []
        for watched, queues in sharers.queues.items():
            # A queue that is newer than the publication has none.
            changes = filter(
                None, [self._matched.watched.changes.get((sharers.salt, one)) for one in watched]
            )
            own_changes = [(stamps[:, own], is_change[own]) for stamps, is_change in changes]
            found.append(self._combined(queues, len(keys), own, key_idx, began, own_changes))
        return found

    def _combined(
        self,
        queues: list[int],
        size: int,
        own: I8,
        key_idx: I8,
        began: I8,
        changes: Sequence[tuple[I8, Mask]],
    ) -> News:
        version, stamps = self._matched.version, np.array([began, *[one for one, _ in changes]])
        numbers = np.zeros((3, size), np.int64)
        news = News(queues, numbers[0], numbers[1], np.zeros(size, np.bool_), numbers[2])
        news.version[own], news.at_s[own] = stamps.max(0)
        if changes and (is_change := np.any([one for _, one in changes], 0)).any():
            starts, counts = run_starts(key_idx), is_change.cumsum()
            earlier = (counts - is_change)[starts].repeat(lengths_of(with_end(starts, len(own))))
            news.is_change[own], news.change_count[own] = is_change, counts - earlier
            news.version[news.change_count > 0], news.at_s[news.change_count > 0] = version, self._now_s
        return news


def counted_events(sharers: Sharers, keys: U8, lateness: Lateness) -> I8:
    """Return the events that have a key and are not late. For `watch`, a key's are together and in order."""
    own, number = keys.nonzero()[0], sharers.first_queue
    if lateness.late:
        own = own[lateness.counts(np.full(len(own), number, np.uint32), own)]
    if any(sharers.queues):
        own = own[np.lexsort((lateness.places_of(np.full(len(own), number, np.uint32), own), keys[own]))]
    return own


def names_of(sharers: Sharers, keys: U8, *part: str) -> I8:
    """Return under which names a part of some keys' records is stored."""
    salt = np.uint64(stable_hash(sharers.salt, *part) if part else sharers.salt)
    return mixed(keys ^ salt).view(np.int64)
