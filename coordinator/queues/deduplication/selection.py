"""Selects the alerts that a publication may change, so that a *crowded* key, which has many, costs little.

The workers give the matches as runs (`shm.buffers.match_runs`). An alert *rests* if `at_rest` says that its
runs and the misses between them leave it as it is. Its runs are then left out of the decision, and its pack
is not built again. `bases` finds most of these alerts, and `comparison` the others. Of the remaining runs,
the decision gets only the matches that can be news.

Selecting too much is always right, so whatever is unusual goes to the decision.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.at_rest import AtRest, at_rest
from pubsub_cluster.alerts.columns import NO_ALERTS, NO_KEY, Alerts, Mask
from pubsub_cluster.alerts.packing import Packs, Runs, without
from pubsub_cluster.base.arrays import I8, U8, expand_slices
from pubsub_cluster.base.grouping import distinct, is_among, lengths_of, sums_by
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState, suppressed_figures
from pubsub_cluster.coordinator.queues.deduplication.comparison import Comparison
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.key_series import KeySeries
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.shm.buffers.match_runs import MatchRuns

SPARSE_RATIO = 4  # of a key's alerts to the matches of an event; see `ignored_misses`
MERGED_ALERTS_MAX = 128  # so the alerts that come and go gather in one small pack, and the others stay
LARGE_BATCH_MATCHES_MIN, LARGE_BATCH_ALERTS_MAX = 64, 1 << 15


class Selection(NamedTuple):
    """What is left to decide.

    Attributes
    ----------
    matches : Merged
        For the queues that deduplicate.
    spans : int64[matches] or None
        See `Matches`.
    keys : uint64[sources * events]
        An event that all alerts of its key ignore may have lost its key.
    stored : Runs or None
        The alerts that were compared. Those at `places` must be decided.
    figures : sequence of (str, int, int)
        Of the resting alerts' matches: a figure's name, a queue and a count.
    """

    matches: Merged
    spans: I8 | None
    keys: U8
    stored: Runs | None = None
    places: I8 = np.zeros(0, np.int64)
    figures: Sequence[tuple[str, int, int]] = ()

    def alerts(self) -> Alerts:
        """Return the compared alerts that must be decided."""
        return NO_ALERTS if self.stored is None else self.stored.take(self.places)

    def resting(self) -> U8:
        """Return the `Alerts.identities` of the others, ascending."""
        if self.stored is None:
            return NO_ALERTS.key
        return np.sort(np.delete(self.stored.alerts().identities(), self.places))

    def unchanged(self, keys: U8, replaced: I8) -> tuple[Alerts, Packs]:
        """Return some keys' state without some of `alerts`: the part to pack again, and whole packs."""
        if (stored := self.stored) is None:
            return NO_ALERTS, Packs()
        gone, bounds = np.sort(self.places[replaced]), stored.pack_bounds
        cuts, sizes = gone.searchsorted(bounds), lengths_of(bounds)
        is_changed = is_among(np.array(stored.packs.keys, np.uint64), keys)
        is_merged = is_changed & (sizes - lengths_of(cuts) <= MERGED_ALERTS_MAX)
        kept = (is_changed & ~is_merged).nonzero()[0]
        values = [
            without(stored.packs.values[at], gone[first:stop] - bounds[at])
            if first < stop
            else stored.packs.values[at]
            for at, first, stop in zip(
                kept.tolist(), cuts[kept].tolist(), cuts[kept + 1].tolist(), strict=True
            )
        ]
        loose = expand_slices(bounds[:-1][is_merged], sizes[is_merged])
        packs = Packs([stored.packs.keys[at] for at in kept.tolist()], values)
        return stored.take(loose[~is_among(loose.view(np.uint64), gone.view(np.uint64))]), packs


def select(
    judge: Judge, alert_state: AlertState, matched: Matched, keys: U8, packs: Packs | None
) -> Steps[Selection]:
    """Compare a publication with all packs of some keys, or with none.

    `keys` has the events' keys for each of the tenant's sources in turn. If the matches are runs, `packs`
    must be those of all keys, or else None.
    """
    if judge.needs_all or (matched.runs is None and not (packs and packs.keys)):
        return Selection(matched.every_match(), None, keys)
    runs, stored = matched.runs or MatchRuns.of_matches(*matched.matches), Runs.of(packs or Packs())
    series = KeySeries(judge, keys, len(runs.order))
    if not series.fit(runs):
        return Selection(matched.every_match(), None, keys)
    own = series.find(stored.shared.key, series.views_of(stored.shared.queue))
    rests = _at_rest(judge, alert_state, series, stored, own)
    minding_counts = stored.counts * ~rests.if_unmatched[stored.run_bounds[:-1]]
    is_sparse = _sparse_events(judge, series, runs.counts(), sums_by(own, minding_counts, len(series.sizes)))
    runs, compared, steady_counts = yield from alert_state.bases.set_aside(judge, series, runs, stored, rests)
    comparison = Comparison(judge, runs, series, stored.part(compared), is_sparse)
    if not (yield from comparison.join()):
        return (yield from select(judge, alert_state, matched, keys, None))
    yield from comparison.find_resting(AtRest(*[one[compared] for one in rests]), matched)
    chosen, places = comparison.chosen(), compared[~comparison.is_resting]
    queues, counts = comparison.resting_matches()
    figures = suppressed_figures(
        np.append(stored.shared.queue, queues), np.append(steady_counts * series.sizes[own], counts)
    )
    if judge.lateness.lasting:  # any alert that the decision does not see may be an alarm
        has_unseen = lengths_of(stored.run_bounds) > lengths_of(places.searchsorted(stored.run_bounds))
        judge.alarmed.append(stored.shared.key[has_unseen])
    is_hidden = comparison.hidden_events(chosen, len(keys) // len(runs.order))
    if matched.runs is None:
        matches, spans = Merged(chosen.searchsorted(runs.bounds), runs.rows[chosen]), None
    else:
        is_cut = series.cuts(runs.order, is_hidden, None if packs is None else stored.shared)
        matches, spans = _pieces(judge, matched, runs, chosen, is_cut)
    keys = np.where(is_hidden.ravel(), np.uint64(NO_KEY), keys)
    return Selection(matches, spans, keys, stored if stored.rules.size else None, places, figures)


def select_of_large_batch(judge: Judge, alert_state: AlertState, matched: Matched) -> Steps[Selection]:
    """Do `select` if some events have many matches, or all are runs, and their alerts are not too many."""
    packs, runs = None, matched.runs
    is_compared = lengths_of(matched.matches.offsets) >= LARGE_BATCH_MATCHES_MIN
    if runs is None and (alert_state.is_empty or not is_compared.any()):
        return Selection(matched.matches, None, NO_ALERTS.key)
    keys = yield from alert_state.keys_with_alerts(matched, judge.policies)
    wanted = distinct(keys if runs else keys.reshape(-1, len(is_compared))[:, is_compared].ravel())
    if not judge.needs_all:
        found = yield from alert_state.table.find(wanted[wanted != NO_KEY], LARGE_BATCH_ALERTS_MAX)
        packs = found and found.packs
    return (yield from select(judge, alert_state, matched, keys, packs))


def _sparse_events(judge: Judge, series: KeySeries, match_counts: I8, alert_counts: I8) -> Mask:
    """Return by view which events are sparse, given each series' alerts that a miss could change."""
    ratio = SPARSE_RATIO * max(len(judge.takers.of_all), 1)
    found: Mask = series.is_counted & (ratio * match_counts < alert_counts[series.of_event])
    return found


def _at_rest(judge: Judge, alert_state: AlertState, series: KeySeries, stored: Runs, own: I8) -> AtRest:
    """Return `at_rest` for each stored alert, given the series of those that share a state."""
    policies = judge.policies
    rests = at_rest(stored.shared, policies, judge.now, (series.earliest_us[own], series.latest_us[own]))
    is_steady, is_inert = ((one & (own < len(series.sizes) - 1)).repeat(stored.counts) for one in rests)
    if (is_digest := policies.column("is_digest")[policies.slots(stored.shared.queue)]).any():
        alerts = stored.take(at := (is_digest.repeat(stored.counts) & (is_steady | is_inert)).nonzero()[0])
        at = at[
            (alerts.sequence > 0) & (alerts.seen == 0)
            | ~alert_state.precede_backlog(alerts.queue, alerts.sequence)
        ]
        is_steady[at] = is_inert[at] = False
    return AtRest(is_steady, is_inert)


def _pieces(judge: Judge, matched: Matched, runs: MatchRuns, chosen: I8, is_cut: Mask) -> tuple[Merged, I8]:
    """Return the first match of some runs and that after each cut, with their spans.

    If a queue keeps the latest event of an alert, the last match before each of these is given too.
    """
    blocks, cuts = runs.blocks_of(chosen), np.append(is_cut.nonzero()[0], len(is_cut))
    start, stop = runs.start[blocks], runs.stop[blocks]
    first = cuts.searchsorted(start, "right")
    counts = cuts.searchsorted(stop) - first + 1
    matched.check_count(int(counts.sum()))
    ends = expand_slices(first, counts)
    start = np.maximum(np.append(0, cuts)[ends], start.repeat(counts))
    stop, rows = np.minimum(cuts[ends], stop.repeat(counts)), runs.rows[chosen].repeat(counts)
    if judge.tenant in judge.policies.tenants_keeping_events:
        stop[long := (stop - start > 1).nonzero()[0]] -= 1
        start, stop, rows = (
            np.append(start, stop[long]),
            np.append(stop, stop[long] + 1),
            np.append(rows, rows[long]),
        )
    offsets, order = runs.listed(start, matched.catalogue.columns.handle.take(rows))
    return Merged(offsets, rows[order]), (stop - start)[order]
