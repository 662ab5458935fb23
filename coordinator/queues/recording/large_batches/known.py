"""The stored alerts of a large batch's bucket, or of the one key that several buckets share."""

from collections.abc import Callable, Iterator

import numpy as np

from pubsub_cluster.alerts.columns import DTYPES, NO_ALERTS, NO_KEY, Alerts, joined, own_keys
from pubsub_cluster.alerts.decision import Decision
from pubsub_cluster.alerts.history import Matches
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.coordinator.queues.deduplication.table import AlertTable
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from pubsub_cluster.coordinator.queues.recording.large_batches.budget import Budget
from pubsub_cluster.coordinator.queues.store.state.jobs import Page
from pubsub_cluster.coordinator.steps import Steps

ALERT_SIZE_BYTES = sum(np.dtype(one).itemsize for one in DTYPES)


class KnownAlerts:
    """Call `read`, then `of` and `take` for each part, then `rewritten`; see `Selection.resting`."""

    def __init__(self, table: AlertTable, budget: Budget, left_out: U8) -> None:
        self._table, self._budget, self._left_out = table, budget, left_out
        self._alerts, self._changed_keys = NO_ALERTS, NO_ALERTS.key
        self._parts: buckets.Sorted | None = None
        self._notes: dict[bytes, bytes] = {}

    def read(self, keys: U8, count_max: int, part_count: int, families: Callable[[U4], U4]) -> Steps[None]:
        """Read the alerts of some keys, and divide them by `Judge.families` as `Buckets` does."""
        self._budget.take(ALERT_SIZE_BYTES * count_max)
        self._keys, self._is_replaced = keys, np.zeros(count_max, np.bool_)
        room, size = Alerts.zeros(count_max), 0

        def add(page: Page) -> Steps[None]:
            nonlocal size
            alerts = unpack(page.packs)
            if alerts.alarm.any():
                self._share_notes(alerts)
            for column, values in zip(room.columns(), alerts.columns(), strict=True):
                column[size : size + alerts.size] = values
            size += alerts.size
            yield None

        yield from self._table.visit(keys, add)
        self._alerts = room.take(slice(size))
        if part_count > 1:
            self._parts = yield from buckets.sorted_into(
                buckets.Buckets(np.array([part_count * buckets.STEP_MATCHES])),
                size,
                lambda at: buckets.part_of(
                    families((room.rule[at] >> np.uint64(32)).astype(np.uint32)), part_count
                ),
            )

    def of(self, part: int, keys: U8, matches: Matches) -> Steps[Alerts]:
        """Return a part's alerts, followed by the cooldowns of its matches that have no key."""
        self._decided = self._indices(part)
        found, lacking = [self._alerts.take(self._decided)], keys[matches.event] == NO_KEY

        def add(page: Page) -> Steps[None]:
            found.append(unpack(page.packs))
            yield None

        yield from self._table.visit(distinct(own_keys(matches.rule[lacking], matches.queue[lacking])), add)
        return joined(found)

    def take(self, decision: Decision) -> None:
        """Note what the decision about the latest part changes."""
        indices, keys = self._decided, decision.after.key
        self._is_replaced[indices[decision.replaced[decision.replaced < len(indices)]]] = True
        self._changed_keys = distinct(np.append(self._changed_keys, keys[is_among(keys, self._keys)]))

    def rewritten(self) -> Iterator[Alerts]:
        """Yield the unchanged alerts of the changed keys, a step's worth at a time."""
        for at in buckets.ranges(self._alerts.size if len(self._changed_keys) else 0):
            yield self._alerts.take(
                at[~self._is_replaced[at] & is_among(self._alerts.key[at], self._changed_keys)]
            )
        self._budget.release(ALERT_SIZE_BYTES * len(self._is_replaced) + sum(map(len, self._notes)))

    def _share_notes(self, alerts: Alerts) -> None:
        """Keep and count one copy of each note, however many rows have it."""
        copies = dict(zip(map(id, alerts.note), alerts.note, strict=True))  # comparing long texts is slow
        self._budget.take(sum(map(len, set(copies.values()).difference(self._notes))))
        shared = {at: self._notes.setdefault(note, note) for at, note in copies.items()}
        alerts.note[:] = np.fromiter(map(shared.__getitem__, map(id, alerts.note)), np.object_, alerts.size)

    def _indices(self, part: int) -> I8:
        if self._parts is None:
            at = np.arange(self._alerts.size)
        else:
            order, bounds = self._parts
            at = order[bounds[part] : bounds[part + 1]].astype(np.int64)
        return (
            at[~is_among(self._alerts.take(at).identities(), self._left_out)] if len(self._left_out) else at
        )
