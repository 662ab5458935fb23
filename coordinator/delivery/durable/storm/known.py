"""The stored pairs of a storm's bucket, or of the one key that several buckets share."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from pubsub_cluster.alerts.decision import Decision
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.alerts.pairs import DTYPES, NO_KEY, NO_PAIRS, Pairs, joined
from pubsub_cluster.alerts.timeline import Offers, own_keys
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.coordinator.delivery.durable.state.jobs import Page
from pubsub_cluster.coordinator.delivery.durable.state.table import PairTable
from pubsub_cluster.coordinator.delivery.durable.storm import buckets
from pubsub_cluster.coordinator.delivery.durable.storm.budget import Budget
from pubsub_cluster.coordinator.steps import Steps

PAIR_SIZE_BYTES = sum(np.dtype(one).itemsize for one in DTYPES)


class KnownPairs:
    """Call `read`, then `of` and `take` for each part, then `rewritten`."""

    def __init__(self, table: PairTable, budget: Budget) -> None:
        self._table, self._budget = table, budget
        self._pairs, self._changed_keys = NO_PAIRS, NO_PAIRS.key
        self._parts: buckets.Sorted | None = None
        self._notes: dict[bytes, bytes] = {}

    def read(self, keys: U8, count_max: int, part_count: int) -> Steps[None]:
        """Read the pairs of some keys, and divide them by subscription as `Buckets` does."""
        self._budget.take(PAIR_SIZE_BYTES * count_max)
        self._keys, self._is_replaced = keys, np.zeros(count_max, np.bool_)
        room, size = Pairs.zeros(count_max), 0

        def add(page: Page) -> Steps[None]:
            nonlocal size
            pairs = unpack(page.packs)
            if pairs.alarm.any():
                self._share_notes(pairs)
            for column, values in zip(room.columns(), pairs.columns(), strict=True):
                column[size : size + pairs.size] = values
            size += pairs.size
            yield None

        yield from self._table.visit(keys, add)
        self._pairs = room.take(slice(size))
        if part_count > 1:
            self._parts = yield from buckets.sorted_into(
                buckets.Buckets(np.array([part_count * buckets.STEP_MATCHES])),
                size,
                lambda at: buckets.part_of(room.rule[at] >> np.uint64(32), part_count),
            )

    def of(self, part: int, keys: U8, offers: Offers) -> Steps[Pairs]:
        """Return a part's pairs, followed by the cooldowns of its offers that have no key."""
        found, lacking = [self._pairs.take(self._indices(part))], keys[offers.event] == NO_KEY

        def add(page: Page) -> Steps[None]:
            found.append(unpack(page.packs))
            yield None

        yield from self._table.visit(distinct(own_keys(offers.rule[lacking], offers.queue[lacking])), add)
        return joined(found)

    def take(self, part: int, decision: Decision) -> None:
        """Note what the decision about a part changes."""
        indices, keys = self._indices(part), decision.after.key
        self._is_replaced[indices[decision.replaced[decision.replaced < len(indices)]]] = True
        self._changed_keys = distinct(np.append(self._changed_keys, keys[is_among(keys, self._keys)]))

    def rewritten(self) -> Iterator[Pairs]:
        """Yield the unchanged pairs of the changed keys, a step's worth at a time."""
        for at in buckets.ranges(self._pairs.size if len(self._changed_keys) else 0):
            yield self._pairs.take(
                at[~self._is_replaced[at] & is_among(self._pairs.key[at], self._changed_keys)]
            )
        self._budget.release(PAIR_SIZE_BYTES * len(self._is_replaced) + sum(map(len, self._notes)))

    def _share_notes(self, pairs: Pairs) -> None:
        """Keep and count one copy of each note, however many rows have it."""
        copies = dict(zip(map(id, pairs.note), pairs.note, strict=True))  # comparing long texts is slow
        self._budget.take(sum(map(len, set(copies.values()).difference(self._notes))))
        shared = {at: self._notes.setdefault(note, note) for at, note in copies.items()}
        pairs.note[:] = np.fromiter(map(shared.__getitem__, map(id, pairs.note)), np.object_, pairs.size)

    def _indices(self, part: int) -> I8:
        if self._parts is None:
            return np.arange(self._pairs.size)
        order, bounds = self._parts
        return order[bounds[part] : bounds[part + 1]].astype(np.int64)
