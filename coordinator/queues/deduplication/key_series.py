"""Groups a publication's events by key, in the order in which each queue counts them.

Queues with the same key and `order_by` share a *view*. A *series* is the events of one key in one view.
"""

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, Alerts, Mask
from pubsub_cluster.alerts.transitions import Policy
from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.base.grouping import distinct_with_indices, lengths_of
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.shm.buffers.match_runs import MatchRuns

WAITS_MAX = 8  # with more distinct cooldowns and holds than this in a view, each of its events is decided


class KeySeries:
    """The series of a publication. `keys` has the events' keys for each of the tenant's sources in turn.

    Attributes
    ----------
    source : int64[views]
    keys, is_counted, of_event : [views, events]
        An event counts unless it is late or has no key. `of_event` has its series.
    sizes : int64[series + 1]
        The events that count. The last series is empty, and stands for any other key.
    earliest_us, latest_us : int64[series + 1]
        Of these events, in a view with `event_time`.
    """

    def __init__(self, judge: Judge, keys: U8, event_count: int) -> None:
        self._judge, self._views = judge, judge.policies.views[judge.tenant]
        lateness, events = judge.lateness, np.arange(event_count)
        self.source = judge.policies.source[judge.policies.slots(np.array([one[0] for one in self._views]))]
        self.keys = keys.reshape(-1, event_count)[self.source]
        self.is_counted = self.keys != NO_KEY
        for view, queues in enumerate(self._views if lateness.late else ()):
            self.is_counted[view] &= lateness.counts(np.full(event_count, queues[0], np.uint32), events)
        names = self.keys + np.arange(len(self._views), dtype=np.uint64)[:, None]
        self._names, of_event = distinct_with_indices(names.ravel())
        self.of_event = of_event.reshape(names.shape)
        self.sizes = self.count(self.is_counted)
        self._times = {
            view: times_us
            for view, queues in enumerate(self._views)
            for order, times_us in lateness.times
            if queues[0] in order.queues
        }
        self.earliest_us, self.latest_us = np.full((2, len(self.sizes)), [[INT64_MAX], [INT64_MIN]])
        for view, times_us in self._times.items():
            own = self.is_counted[view]
            np.minimum.at(self.earliest_us, self.of_event[view, own], times_us[own])
            np.maximum.at(self.latest_us, self.of_event[view, own], times_us[own])

    def count(self, is_chosen: Mask) -> I8:
        """Return how many events of each series are chosen, by view and event."""
        return np.bincount(self.of_event[is_chosen], minlength=len(self._names) + 1)

    def views_of(self, queues: U4) -> I8:
        """Return the view of each queue; -1 if it has none."""
        return self._judge.policies.view[self._judge.policies.slots(queues)]

    def find(self, keys: U8, views: I8) -> I8:
        """Return the series of some keys."""
        at = self._names.searchsorted(names := keys + views.view(np.uint64))
        return np.where((self._names.take(at, mode="clip") == names) & (views >= 0), at, len(self._names))

    def fit(self, runs: MatchRuns) -> bool:
        """Return whether each run stays within a series. A queue may have got its key after the matching."""
        keys = self.keys[:, runs.order]
        changes = np.append(0, (keys[:, 1:] != keys[:, :-1]).any(0).cumsum())
        return bool((changes[runs.start] == changes[runs.stop - 1]).all())

    def lengths(self, runs: MatchRuns, is_chosen: Mask) -> I8:
        """Return by view and block how many of the block's events are chosen."""
        before = np.zeros((len(is_chosen), len(runs.order) + 1), np.int64)
        is_chosen[:, runs.order].cumsum(1, out=before[:, 1:])
        return before[:, runs.stop] - before[:, runs.start]

    def cuts(self, order: I8, is_hidden: Mask, stored: Alerts | None) -> Mask:
        """Return at which positions of `order` a match may be news even though the one before it matched.

        That is where another event comes between for some queue, or a wait in event time may end. The events
        that `is_hidden` has by source come between none. `stored` has the keys' states, if they are known.
        """
        is_cut, events = np.zeros(len(order), np.bool_), np.arange(len(order))
        for view, queues in enumerate(self._views):
            own = (self.is_counted[view] & ~is_hidden[self.source[view]]).nonzero()[0]
            places = self._judge.lateness.places_of(np.full(len(events), queues[0], np.uint32), events)
            own = own[np.lexsort((places[own], self.of_event[view, own]))]
            follows = self.of_event[view, own[1:]] == self.of_event[view, own[:-1]]
            if view in self._times:
                follows &= self._no_wait_ends(view, own, stored)
            earlier = np.full(len(order), -1)
            earlier[own[1:][follows]] = own[:-1][follows]
            is_cut[1:] |= earlier[order[1:]] != order[:-1]
        return is_cut

    def _no_wait_ends(self, view: int, events: I8, stored: Alerts | None) -> Mask:
        """Return between which consecutive events of a series no cooldown and no hold can end."""
        policies: set[Policy] = set(map(self._judge.policies.of, self._views[view]))
        waits_us = {
            us for one in policies if one.has_event_time for us in (one.cooldown_us, one.hold_us) if us
        }
        series, times_us = self.of_event[view, events], self._times[view][events]
        if stored is None or not 0 < len(waits_us) <= WAITS_MAX:
            return np.full(max(len(events) - 1, 0), not waits_us)
        passed_us = times_us - self.earliest_us[series]  # a wait that begins in this publication ends later
        found: Mask = (lengths_of(times_us) >= 0) & (passed_us[1:] < min(waits_us))
        own = np.tile(self.find(stored.key, np.full(stored.size, view)), 2 * len(waits_us))
        ends_us = np.concatenate([one + us for one in (stored.told, stored.since) for us in waits_us])
        is_within = (self.earliest_us[own] < ends_us) & (ends_us <= self.latest_us[own])
        if is_within.any():
            order = np.lexsort((np.append(ends_us[is_within], times_us), np.append(own[is_within], series)))
            is_end = order < (end_count := np.count_nonzero(is_within))
            ended = np.empty(len(events), np.int64)
            ended[order[~is_end] - end_count] = is_end.cumsum()[~is_end]
            found &= lengths_of(ended) == 0
        return found
