"""Compares runs of matches with stored alerts, to find the alerts that rest; see `selection`."""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.at_rest import AtRest
from pubsub_cluster.alerts.columns import NO_ALERTS, Mask
from pubsub_cluster.alerts.packing import Runs
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import HashIndex, distinct, is_among, lengths_of, may_be_among, sums_by
from pubsub_cluster.coordinator.queues.deduplication.bases import names_of
from pubsub_cluster.coordinator.queues.deduplication.ignored_misses import find_ignored
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.key_series import KeySeries
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.shm.buffers.match_runs import MatchRuns

STEP_PAIRS = 1 << 18  # of a run and a queue
NEW_PAIRS_MAX = 1 << 20  # with more that have no alert, comparing would only take memory
_HALF = np.uint64(32)


class _Pairs(NamedTuple):
    """Runs, each with a queue that takes it, and the index of their stored alert or -1."""

    run: I8
    queue: U4
    alert: I8

    def take(self, at: I8) -> _Pairs:
        return _Pairs(self.run[at], self.queue[at], self.alert[at])


class Comparison:
    """Finds the stored alert of each run and queue, and from that the alerts that rest.

    Attributes
    ----------
    own : int64[stored.shared]
        The series of the alerts that share a state.
    is_resting : bool[stored alerts]
    """

    def __init__(
        self, judge: Judge, runs: MatchRuns, series: KeySeries, stored: Runs, is_sparse: Mask
    ) -> None:
        self.judge, self.runs, self.series, self.stored = judge, runs, series, stored
        self.own = series.find(stored.shared.key, series.views_of(stored.shared.queue))
        self._first_events = runs.order[runs.start]  # by block
        self._pairs: list[_Pairs] = []
        self._new: list[_Pairs] = []  # those without an alert
        self._match_counts = np.zeros(len(stored.rules), np.int64)  # of each alert, at the events that count
        self.is_resting = np.zeros(len(stored.rules), np.bool_)
        self._is_sparse = is_sparse
        self._minding_keys: list[U8] = []  # of the alerts that a sparse event may end

    def join(self) -> Steps[bool]:
        """Find the alerts of the runs; return False if too many have none."""
        if not (stored := self.stored).rules.size:
            return True
        judge, runs, shared, new_count = self.judge, self.runs, stored.shared, 0
        index = HashIndex(
            names_of(stored.rules, shared.key.repeat(stored.counts), shared.queue.repeat(stored.counts))
        )
        keys = self.series.keys[:, self._first_events]
        lengths = self.series.lengths(runs, self.series.is_counted)
        step = max(STEP_PAIRS // min(max(judge.takers.count, 1), 64), 1)
        for first in range(0, len(runs.rows), step):
            if first:
                yield None
            rows = runs.rows[first : first + step]
            at, queue = judge.takers.of(rows)
            sizes = lengths_of(runs.bounds.clip(first, first + len(rows)))
            case = np.arange(len(sizes)).repeat(sizes)[at]  # each pair's block, and then also its view
            if len(keys) > 1:
                case += self.series.views_of(queue).clip(0) * len(runs.start)
            alert = index.find(names_of(judge.identities(rows[at]), keys.take(case), queue))
            self._pairs.append(pairs := _Pairs(at + first, queue, alert))
            self._new.append(pairs.take((alert < 0).nonzero()[0]))
            self._match_counts += sums_by(alert + 1, lengths.take(case), len(stored.rules) + 1)[1:]
            if (new_count := new_count + len(self._new[-1].run)) > NEW_PAIRS_MAX:
                return False
        return True

    def _new_pairs(self) -> tuple[I4, U4, U8]:
        """Return the row, queue and key of each pair that has no alert."""
        run = np.concatenate([np.zeros(0, np.int64), *[one.run for one in self._new]])
        queue = np.concatenate([NO_ALERTS.queue, *[one.queue for one in self._new]])
        events = self._first_events[self.runs.blocks_of(run)]
        return self.runs.rows[run], queue, self.series.keys[self.series.views_of(queue), events]

    def find_resting(self, rests: AtRest, matched: Matched) -> Steps[None]:
        """Set `is_resting`, given `at_rest` for each stored alert."""
        stored, counts = self.stored, self._match_counts
        if not stored.rules.size:
            return
        has_no_miss = counts == self.series.sizes[self.own].repeat(stored.counts)
        self.is_resting = (rests.if_matched | (counts == 0)) & (rests.if_unmatched | has_no_miss)
        self.is_resting &= rests.if_matched | rests.if_unmatched
        rows, queues, keys = self._new_pairs()
        if self.judge.endings.conditions.exist or self._is_sparse.any():
            yield from self._follow_endings(rests.if_matched, matched, (rows, queues, keys))
        self._wake_siblings(self.judge.takers.catalogue.columns.handle.take(rows).astype(np.uint32), keys)

    def _follow_endings(self, is_steady: Mask, matched: Matched, new: tuple[I4, U4, U8]) -> Steps[None]:
        """Let the alerts rest that ignore their misses, and note the keys whose sparse events matter."""
        judge, series, stored, is_sparse = self.judge, self.series, self.stored, self._is_sparse
        conditions, sparse_counts = judge.endings.conditions, series.count(is_sparse)
        is_asked = (sparse_counts[self.own] > 0).repeat(stored.counts)
        at = ((is_asked | is_steady & conditions.exist) & ~self.is_resting).nonzero()[0]
        shared = stored.runs_of(at)
        own, new_own = self.own[shared], series.find(new[2], series.views_of(new[1]))
        has_sparse = sparse_counts[new_own] > 0
        rows, queues, keys = new[0][has_sparse], new[1][has_sparse], new[2][has_sparse]
        alerts = (
            np.append(conditions.last_rows((stored.rules[at] >> _HALF).astype(np.uint32)), rows),
            np.append(stored.shared.queue[shared], queues),
            np.append(own, new_own[has_sparse]),
        )
        ignored = yield from find_ignored(judge, series, is_sparse, matched, alerts)
        self._minding_keys.append(np.append(stored.shared.key[shared], keys)[~ignored.sparse])
        counts = self._match_counts[at] - self._sparse_match_counts()[at]
        has_no_other = counts == (series.sizes - sparse_counts)[own]
        self.is_resting[at] = is_steady[at] & (
            ignored.every[: len(at)] | ignored.sparse[: len(at)] & has_no_other
        )

    def _sparse_match_counts(self) -> I8:
        found = np.zeros(len(self.stored.rules) + 1, np.int64)  # the last takes the pairs without an alert
        lengths = self.series.lengths(self.runs, self._is_sparse)
        if lengths.any():
            has_sparse = lengths.any(0).repeat(lengths_of(self.runs.bounds))
            for pairs in self._pairs:
                run, queue, alert = pairs.take(has_sparse[pairs.run].nonzero()[0])
                np.add.at(found, alert, lengths[self.series.views_of(queue), self.runs.blocks_of(run)])
        return found[:-1]

    def _wake_siblings(self, new_handles: U4, new_keys: U8) -> None:
        """The decision gets a run for all its queues, and must know of a subscription's earlier versions.

        So a subscription's alerts of one key rest only together. With several sources, all its alerts do.
        """
        stored, has_one_source = self.stored, len(self.judge.policies.sources[self.judge.tenant]) == 1

        def sibling_names(handles: U4 | U8, keys: U8) -> U8:
            return handles + keys * np.uint64(has_one_source)

        handles, awake = stored.rules >> _HALF, (~self.is_resting).nonzero()[0]
        names = sibling_names(handles[awake], stored.shared.key[stored.runs_of(awake)])
        at = (may_be_among(handles, np.append(handles[awake], new_handles)) & self.is_resting).nonzero()[0]
        keys = stored.shared.key[stored.runs_of(at)]
        is_woken = is_among(
            sibling_names(handles[at], keys), np.sort(np.append(names, sibling_names(new_handles, new_keys)))
        )
        self.is_resting[at[is_woken]] = False
        self._minding_keys.append(keys[is_woken])

    def chosen(self) -> I8:
        """Return the runs that the decision must see, ascending."""
        if not self.stored.rules.size:
            return np.arange(len(self.runs.rows))
        is_awake = np.append(~self.is_resting, True)
        parts = [one.run[is_awake.take(one.alert)] for one in self._pairs]
        return distinct(np.concatenate([np.zeros(0, np.int64), *parts]))

    def hidden_events(self, chosen: I8, source_count: int) -> Mask:
        """Return by source which sparse events the decision need not see, because no alert minds them."""
        series, is_sparse = self.series, self._is_sparse
        found = np.zeros((source_count, len(self.runs.order)), np.bool_)
        if not (self.stored.rules.size and is_sparse.any()):
            return found
        # A key's lifetime needs some event.
        has_others = (series.sizes > series.count(is_sparse))[series.of_event]
        may_hide = is_sparse & has_others & (self.runs.take(chosen).counts() == 0)
        may_hide &= ~is_among(series.keys, distinct(np.concatenate(self._minding_keys)))
        for source in set(series.source.tolist()):
            found[source] = may_hide[series.source == source].all(0)
        return found

    def resting_matches(self) -> tuple[U4, I8]:
        """Return some queues, each with a number of matches that the decision does not see."""
        counts, stored = self._match_counts * self.is_resting, self.stored
        return stored.shared.queue, np.add.reduceat(counts, stored.run_bounds[:-1]) if len(counts) else counts
