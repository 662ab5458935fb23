"""Recognises a key whose clock or counter has restarted, so that its events do not stay late.

Such a key has a *run* of late events that rise. A resent day rises too, but within seconds, and two
stragglers may come an hour apart. So a run needs both a length and a duration.
"""

from __future__ import annotations

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.ordering import NO_RANK
from pubsub_cluster.alerts.transitions import SECONDS_MAX, seconds_of
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.coordinator.queues.deduplication.newest import NewestRanks
from pubsub_cluster.coordinator.queues.store.state.newest_rows import entries_of
from pubsub_cluster.coordinator.steps import Steps

RUN_EVENTS, RUN_S = 3, 3_600
KEPT_S = 30 * 86_400  # after its last event


def follow_clocks(
    newest: NewestRanks, names: I8, series: I8, rank: I8, before: I8, now_us: int
) -> Steps[tuple[bytes, Mask]]:
    """Return the entries of the runs, and which events come from a new clock; see `find_late`.

    A run is stored under its key's newest rank, so that any newer event ends it without a write.
    """
    is_restarted, is_behind = np.zeros(len(rank), np.bool_), np.ones(len(names), np.bool_)
    is_behind[series[rank >= before[series]]] = False
    behind, now_s = is_behind.nonzero()[0], seconds_of(now_us)
    own = mixed(mixed(names[behind].view(np.uint64)) + before[behind].view(np.uint64))
    stored = yield from newest.find(own_names := np.append(own, mixed(own)).view(np.int64), now_s)
    lasts, runs = stored.reshape(2, -1).tolist()  # a run has its start, and below that its length
    events = is_behind[series].nonzero()[0]
    for event, at, value in zip(
        events.tolist(), behind.searchsorted(series[events]).tolist(), rank[events].tolist(), strict=True
    ):
        if value == lasts[at] and runs[at] >= 0:
            continue
        if runs[at] == NO_RANK or value < lasts[at]:
            runs[at] = now_s << 8
        runs[at], lasts[at] = runs[at] + (runs[at] & 0xFF < RUN_EVENTS), value
        is_restarted[event] = runs[at] & 0xFF == RUN_EVENTS and now_s - (runs[at] >> 8) >= RUN_S
    after = np.array([*lasts, *runs], np.int64)
    is_changed = np.tile((after != stored).reshape(2, -1).any(0), 2)
    return entries_of(
        own_names[is_changed], after[is_changed], min(now_s + KEPT_S, SECONDS_MAX)
    ), is_restarted
