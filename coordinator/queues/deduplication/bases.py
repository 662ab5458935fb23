"""Sets aside the alerts whose rows are in a base (`shm.buffers.match_runs`), without looking at each row.

The catalogue's rows lie far apart, so finding the alert of each of a key's matches would take longer than all
else. But a base and most packs are the same from batch to batch. So it is remembered which alerts of a pack
have which rows of a base. That follows from their contents alone, and can only become useless, never wrong.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.at_rest import AtRest
from pubsub_cluster.alerts.packing import Runs
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import distinct, lengths_of, may_be_among
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.key_series import KeySeries
from pubsub_cluster.coordinator.queues.routing.intake import BASES_MAX
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.shm.buffers.match_runs import MatchRuns

KNOWN_SIZE_BYTES, PAIR_SIZE_BYTES = 48 << 20, 32  # of one tenant; a pair's includes its part of a pack
STEP_ROWS = 1 << 17
_HALF, _ODD = np.uint64(32), np.uint64(0x9E3779B97F4A7C15)


def names_of(rules: U8, keys: U8 | np.uint64, queues: U4) -> U8:
    """Return a hash of each alert, in fewer steps than `Alerts.identities`. It is not stored."""
    names: U8 = ((keys + queues) * _ODD + rules) * _ODD
    return names


@dataclass(slots=True)
class _Known:
    """The pairs of a base's row and a queue that takes it.

    Attributes
    ----------
    names, rows : [pairs]
        Ascending `names_of`, and the index of each one's row in the base. A last pair is above all others.
    lacking : int32[rows]
        The pairs of each row that have no alert in `of_packs`; -1 if it was dropped when they were listed.
    of_packs : dict of (int, bytes) to int32[]
        For each alert of the keys' latest packs, the index of its row, or -1.
    unknown : int64[]
        The rows for which `lacking` is not 0.
    """

    names: U8
    rows: I4
    lacking: I4
    of_packs: dict[tuple[int, bytes], I4] = field(default_factory=dict)
    unknown: I8 | None = None

    def follow(self, packs: list[tuple[int, bytes]], stored: Runs, indices: list[int]) -> Steps[list[I4]]:
        """Take the keys' present packs, which have these indices in `stored`; return `of_packs` of each."""
        new, work = {}, 0
        for pack, at in zip(packs, indices, strict=True):
            if pack not in self.of_packs:
                new[pack] = self._rows_of(stored, at, pack[0])
                if (work := work + len(new[pack])) > STEP_ROWS:
                    work = 0
                    yield None
        earlier, self.of_packs = self.of_packs, {}
        for pack in packs:
            if (part := earlier.pop(pack, None)) is None:
                self._count(part := new[pack], -1)
            self.of_packs[pack] = part
        for part in earlier.values():
            self._count(part, 1)
        if self.unknown is None:
            self.unknown = self.lacking[:-1].astype(np.bool_).nonzero()[0]
        return list(self.of_packs.values())

    def _count(self, part: I4, step: int) -> None:
        np.add.at(self.lacking, part, np.int32(step))  # its last item takes those without a row
        self.unknown = None

    def _rows_of(self, stored: Runs, pack: int, key: int) -> I4:
        first, stop = stored.pack_bounds[pack : pack + 2].tolist()
        low, high = stored.run_bounds.searchsorted((first, stop)).tolist()
        queues = stored.shared.queue[low:high].repeat(stored.counts[low:high])
        at = self.names.searchsorted(names := names_of(stored.rules[first:stop], np.uint64(key), queues))
        found: I4 = np.where(self.names[at] == names, self.rows[at], -1)
        return found


class Rest(NamedTuple):
    """What must still be compared: runs without bases, and the indices of some stored alerts.

    `steady_counts` has, for the alerts that share a state, how many of the others match all their events.
    """

    runs: MatchRuns
    alerts: I8
    steady_counts: I8


class Bases:
    """What is known of the bases that were seen last."""

    def __init__(self) -> None:
        self._known = RecentCache[_Known](BASES_MAX, KNOWN_SIZE_BYTES)

    def set_aside(
        self, judge: Judge, series: KeySeries, runs: MatchRuns, stored: Runs, rests: AtRest
    ) -> Steps[Rest]:
        """Leave out the subscriptions of which all alerts rest, and all runs are in bases."""
        base_count, size = len(runs.tokens), len(stored.rules)
        if not (base_count and size):
            return Rest(runs.take(), np.arange(size), np.zeros(stored.shared.size, np.int64))
        row_of, first_runs, unknown = yield from self._join(judge, series, runs, stored)
        chosen = np.concatenate([*unknown, np.arange(runs.bounds[base_count], len(runs.rows))])
        others = judge.takers.catalogue.columns.handle.take(runs.rows[np.append(chosen, runs.dropped)])
        handles, has_run = stored.rules >> _HALF, row_of >= 0
        is_awake = ~(has_run & rests.if_matched | ~has_run & rests.if_unmatched)
        compared = may_be_among(handles, np.append(handles[is_awake], others)).nonzero()[0]
        joined = compared[has_run[compared]]
        joined_runs = row_of[joined] + first_runs[stored.pack_bounds[1:].searchsorted(joined, "right")]
        steady_counts = np.add.reduceat(has_run, stored.run_bounds[:-1], dtype=np.int32)
        steady_counts = steady_counts - lengths_of(joined.searchsorted(stored.run_bounds))
        return Rest(runs.take(distinct(np.append(chosen, joined_runs))), compared, steady_counts)

    def _join(
        self, judge: Judge, series: KeySeries, runs: MatchRuns, stored: Runs
    ) -> Steps[tuple[I4, I8, list[I8]]]:
        """Return each alert's row in its base, that base's first run by pack, and the runs that lack alerts.

        A base is only used if its chain has all events of its keys. Otherwise all its runs lack alerts.
        """
        base_count, packs = len(runs.tokens), list(zip(*stored.packs, strict=True))
        events = runs.order[runs.start[:base_count]]
        sizes = np.bincount(series.of_event.ravel())[series.of_event[:, events]]
        is_whole = (sizes == runs.stop[:base_count] - runs.start[:base_count]).all(0).tolist()
        indices_of: dict[int, list[int]] = {}
        for at, key in enumerate(stored.packs.keys):
            indices_of.setdefault(key, []).append(at)
        none = np.full((pack_sizes := lengths_of(stored.pack_bounds)).max(), -1, np.int32)
        parts = [none[:size] for size in pack_sizes.tolist()]
        first_runs, unknown, work = [0] * len(packs), [], 0
        for (token, first, rows), keys, is_used in zip(
            runs.bases(), series.keys[:, events].T.tolist(), is_whole, strict=True
        ):
            if not is_used:
                unknown.append(np.arange(first, first + len(rows)))
                continue
            if (known := self._known.get(name := (token, judge.takers.state, *keys))) is None:
                known = yield from _pairs_of(
                    judge, series, rows, runs.dropped - first, np.array(keys, np.uint64)
                )
                self._known.add(judge.tenant, name, known, PAIR_SIZE_BYTES * max(len(known.rows), len(rows)))
                work += len(rows)
            indices = [at for key in dict.fromkeys(keys) for at in indices_of.get(key, ())]
            own = yield from known.follow([packs[at] for at in indices], stored, indices)
            for at, part in zip(indices, own, strict=True):
                parts[at], first_runs[at] = part, first
            if known.unknown is not None and len(known.unknown):
                unknown.append(known.unknown + first)
            if work > STEP_ROWS:
                work = 0
                yield None
        return np.concatenate(parts), np.array(first_runs), unknown


def _pairs_of(judge: Judge, series: KeySeries, rows: I4, dropped: I8, keys: U8) -> Steps[_Known]:
    """List a base's pairs, given its key in each view. A dropped row may be one that no longer has a name."""
    counts = np.zeros(len(rows) + 1, np.int32)
    counts[dropped[(dropped >= 0) & (dropped < len(rows))]] = -1
    kept, parts = (counts[:-1] == 0).nonzero()[0], []
    for first in range(0, len(kept) or 1, STEP_ROWS):
        if first:
            yield None
        at, queue = judge.takers.of(rows[some := kept[first : first + STEP_ROWS]])
        parts.append(
            (some[at], names_of(judge.identities(rows[some[at]]), keys[series.views_of(queue)], queue))
        )
    at, names = map(np.concatenate, zip(*parts, strict=True))
    counts += np.bincount(at, minlength=len(counts)).astype(np.int32)
    order = names.argsort()
    return _Known(np.append(names[order], ~np.uint64(0)), np.append(at[order], -1).astype(np.int32), counts)
