"""Compares the matches of *crowded* keys, which have many alerts, with those alerts.

What `at_rest` lets stay is left out of the decision, together with its matches, and its packs are not built
again. Leaving nothing out is always right, so whatever is unusual goes to the decision.

An alert is *steady* if a match would change nothing, as for a threshold that is reported already. It is
*inert* if a miss would change nothing, as for one that only cools down.

A tick without a price matches nothing, and so would send all alerts of its key to the decision. If most of
them share a `clear_when`, as plain thresholds do, one test shows that they *ignore* it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.at_rest import at_rest
from pubsub_cluster.alerts.columns import NO_ALERTS, NO_KEY, Alerts, Mask, counts_by_queue
from pubsub_cluster.alerts.packing import Packs, Runs, without
from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.grouping import distinct, is_among, lengths_of, run_starts
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.routing.endings import NEVER, NO_ROW
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.gaps import DERIVED

STEP_MATCHES = 1 << 20
LARGE_BATCH_MATCHES_MIN, LARGE_BATCH_EVENTS_MAX = 64, 1 << 15
MERGED_ALERTS_MAX = 128  # so the alerts that come and go gather in one small pack, and the others stay
SHARED_RATIO_MAX = 4  # of all alerts to those with the most common `clear_when`, for its test to pay
_HALF = np.uint64(32)


class Difference(NamedTuple):
    """What is left to decide.

    Attributes
    ----------
    matches : Merged
        For the queues that deduplicate.
    alerts : Alerts
        Of the crowded keys; `places` has their indices in `stored`.
    figures : sequence of (str, int, int)
        Of the matches that are left out: a figure's name, a queue and a count.
    """

    matches: Merged
    alerts: Alerts = NO_ALERTS
    places: I8 = np.zeros(0, np.int64)
    stored: Runs | None = None
    figures: Sequence[tuple[str, int, int]] = ()

    def left_out(self) -> U8:
        """Return the `Alerts.identities` of the stored alerts that need no decision, ascending."""
        if self.stored is None:
            return NO_ALERTS.key
        return np.sort(np.delete(self.stored.alerts().identities(), self.places))

    def unchanged(self, keys: U8, replaced: I8) -> tuple[Alerts, Packs]:
        """Return some keys' state without some of `alerts`: the part to pack again, and whole packs."""
        if (stored := self.stored) is None:
            return NO_ALERTS, Packs()
        gone, bounds = np.sort(self.places[replaced]), stored.pack_bounds
        cuts = gone.searchsorted(bounds)
        is_changed = is_among(np.array(stored.packs.keys, np.uint64), keys)
        is_merged = is_changed & (lengths_of(bounds) - lengths_of(cuts) <= MERGED_ALERTS_MAX)
        kept_keys, values = [], []
        for at in (is_changed & ~is_merged).nonzero()[0].tolist():
            own, value = gone[cuts[at] : cuts[at + 1]], stored.packs.values[at]
            kept_keys.append(stored.packs.keys[at])
            values.append(without(value, own - bounds[at]) if len(own) else value)
        is_loose = is_merged.repeat(lengths_of(bounds))
        is_loose[gone] = False
        return stored.take(is_loose.nonzero()[0]), Packs(kept_keys, values)


class _Key(NamedTuple):
    """A crowded key's range of stored alerts, their `KnownRows`, and the matches of its events.

    Consecutive events with equal matches share an item of `lists`.
    """

    alerts: slice
    rows: I4
    lists: list[tuple[I4, list[int]]]


def find_difference(
    judge: Judge, alert_state: AlertState, matches: Merged, keys: U8, packs: Packs
) -> Steps[Difference]:
    """Compare a publication with all packs of some keys, in which those of one key are adjacent.

    `keys` has the events' keys, for each of the tenant's sources in turn.
    """
    if not packs.keys:
        return Difference(matches)
    stored, is_late = Runs.of(packs), _late_for_all(judge)
    comparison = _Comparison(judge, alert_state, matches, stored)
    left = {} if is_late is None else dict.fromkeys(is_late.nonzero()[0].tolist(), matches.rows[:0])
    crowded = _crowded_keys(judge, alert_state, matches, keys, stored, is_late)
    crowded = yield from _without_ignored_events(judge, stored, crowded, comparison)
    for key in crowded:
        for rest, (_, events) in zip((yield from comparison.compare(key)), key.lists, strict=True):
            for event in events:  # it may have several keys
                left[event] = rest[np.isin(rest, left[event])] if event in left else rest
    places = comparison.is_left.nonzero()[0]
    if judge.lateness.lasting:  # any alert that the decision does not see may be an alarm
        has_unseen = lengths_of(stored.pack_bounds) > lengths_of(places.searchsorted(stored.pack_bounds))
        judge.alarmed.append(np.array(stored.packs.keys, np.uint64)[has_unseen])
    figures = [(name, *one) for one in (+comparison.counts).items() for name in ("offered", "suppressed")]
    return Difference(_replaced(matches, left), stored.take(places), places, stored, figures)


class _Comparison:
    """Compares one key after another.

    Attributes
    ----------
    is_left : bool[stored alerts]
        It must be decided.
    counts : Counter of int
        The matches that are left out, by queue.
    """

    def __init__(self, judge: Judge, alert_state: AlertState, matches: Merged, stored: Runs) -> None:
        self._takers, self._identities = judge.takers, judge.identities
        self._stored, (self._is_steady, self._is_inert) = stored, _at_rest(judge, alert_state, stored)
        self._queue_count = judge.takers.common_count
        self._queues = None if self._queue_count == 1 else stored.shared.queue.repeat(stored.counts)
        # A set of rows, which is empty between its uses. No match has the last, which stands for all others.
        self._has = np.zeros(int(matches.rows.max(initial=0)) + 2, np.bool_)
        self._work = 0
        self.is_left, self.counts = np.ones(len(stored.rules), np.bool_), Counter[int]()

    def unmatched_events(self, key: _Key) -> list[int]:
        """Return a key's events without any match, if they could change an alert that is otherwise steady."""
        events = [event for rows, own in key.lists if not len(rows) for event in own]
        return events if events and (self._is_steady[key.alerts] & ~self._is_inert[key.alerts]).any() else []

    def decide_anyway(self, places: I8) -> None:
        """Let some stored alerts count as not steady."""
        self._is_steady[places] = False

    def compare(self, key: _Key) -> Steps[list[I4]]:
        """Return what is left of each of a key's lists."""
        if not key.lists:
            self.is_left[key.alerts] = ~(self._is_steady[key.alerts] | self._is_inert[key.alerts])
            return []
        common = key.lists[0][0]
        for rows, _ in key.lists[1:]:
            common = common[self._are_among(common, rows)]
            yield from self._worked(len(rows))
        is_found, rest = self._find(key, common)
        if self._queues is not None:
            is_found = self._for_all_queues(key, is_found)
        if self._queues is None and len(key.lists) == 1:
            lists = [rest]
        else:
            self._has[dropped := key.rows[is_found].astype(np.intp)] = True
            lists = []
            for rows, _ in key.lists:
                lists.append(rows[~self._has.take(rows)])
                yield from self._worked(len(rows))
            self._has[dropped] = False
        self.is_left[key.alerts] = ~is_found
        self._count(key, is_found)
        self._leave_out_inert(key, lists)
        yield from self._worked(len(key.rows))
        return lists

    def _are_among(self, values: I4, rows: I4) -> Mask:
        self._has[at := rows.astype(np.intp)] = True
        found: Mask = self._has.take(values, mode="clip")
        self._has[at] = False
        return found

    def _find(self, key: _Key, rows: I4) -> tuple[Mask, I4]:
        """Return which steady alerts of a key are of these rows; with one queue, also the other rows."""
        has, is_steady, at = self._has, self._is_steady[key.alerts], rows.astype(np.intp)
        known = np.minimum(key.rows.view(np.uint32), len(has) - 1).astype(np.intp)
        has[at] = True
        is_found = has.take(known) & is_steady
        has[known[is_found]] = False
        rest = rows[has.take(at)]
        has[rest] = False
        rest = rest if self._queues is None else rows  # with several queues, a row has several alerts
        if len(rest) and len(lacking := (is_steady & ~is_found).nonzero()[0]):
            rules, wanted = (
                self._identities(rest),
                self._stored.rules[key.alerts][lacking],
            )
            match = rules[:-1].searchsorted(wanted)
            is_same = rules[match] == wanted
            key.rows[lacking[is_same]], is_found[lacking[is_same]] = rest[match[is_same]], True
            rest = np.delete(rest, match[is_same])
        return is_found, rest

    def _for_all_queues(self, key: _Key, is_found: Mask) -> Mask:
        """A match can only be left out if each queue that takes it has a steady alert."""
        assert self._queues is not None
        at = is_found.nonzero()[0]
        if self._queue_count is None:
            at = at[self._takers.takes(self._queues[key.alerts][at], key.rows[at])]
        rows, row_idx, counts = np.unique(key.rows[at], return_inverse=True, return_counts=True)
        is_found = np.zeros_like(is_found)
        is_found[at] = (counts == self._takers.counts(rows))[row_idx]
        return is_found

    def _count(self, key: _Key, is_found: Mask) -> None:
        event_count = sum([len(events) for _, events in key.lists])
        if self._queues is not None:
            for number, count in counts_by_queue(self._queues[key.alerts][is_found]):
                self.counts[number] += event_count * count
        elif count := int(np.count_nonzero(is_found)):
            first = self._stored.run_bounds.searchsorted(key.alerts.start + is_found.argmax(), "right") - 1
            self.counts[self._stored.shared.queue.item(first)] += event_count * count

    def _leave_out_inert(self, key: _Key, lists: list[I4]) -> None:
        if len(at := (self._is_inert[key.alerts] & self.is_left[key.alerts]).nonzero()[0] + key.alerts.start):
            handles = self._takers.catalogue.columns.handle.take(np.concatenate(lists)) << _HALF >> _HALF
            self.is_left[at] = is_among(self._stored.rules[at] >> _HALF, distinct(handles))

    def _worked(self, count: int) -> Steps[None]:
        self._work += count
        if self._work > STEP_MATCHES:
            self._work = 0
            yield None


def _without_ignored_events(
    judge: Judge, stored: Runs, crowded: list[_Key], comparison: _Comparison
) -> Steps[list[_Key]]:
    """Take the events without any match out of the comparison, where most alerts ignore them all.

    The other alerts of such a key go to the decision, which still sees every event.
    """
    empty = [comparison.unmatched_events(key) for key in crowded]
    if not (chosen := [at for at, events in enumerate(empty) if events]):
        return crowded
    places = [np.arange(crowded[at].alerts.start, crowded[at].alerts.stop) for at in chosen]
    every, conditions = np.concatenate(places), judge.endings.conditions
    handles = (stored.rules[every] >> _HALF).astype(np.uint32)
    events = np.array([event for at in chosen for event in empty[at]])
    if not ((with_gaps := conditions.may_have_gaps(handles, events)) or conditions.exist):
        return crowded
    condition, rows = yield from conditions.most_common(
        handles, np.concatenate([crowded[at].rows for at in chosen]), with_gaps
    )
    every, rows = every[rows != NO_ROW], rows[rows != NO_ROW]
    if condition is None or SHARED_RATIO_MAX * len(rows) < len(handles):
        return crowded
    has_condition = np.zeros(len(stored.rules), np.bool_)
    queues = stored.shared.queue.repeat(stored.counts)[every]
    has_condition[every] = judge.takers.takes(queues, rows)
    if condition.startswith(DERIVED):
        has_condition[every] &= judge.policies.column("minds_gaps")[judge.policies.slots(queues)]
    bounds = np.cumsum([0, *[len(empty[at]) for at in chosen]])
    ends = yield from conditions.first_satisfying([condition] * len(chosen), events, bounds[:-1], bounds[1:])
    for at, own, end in zip(chosen, places, ends.tolist(), strict=True):
        if end == NEVER:
            comparison.decide_anyway(own[~has_condition[own]])
            crowded[at] = crowded[at]._replace(lists=[one for one in crowded[at].lists if len(one[0])])
    return crowded


def difference_of_large_batch(judge: Judge, alert_state: AlertState, matched: Matched) -> Steps[Difference]:
    """Compare the keys of a large batch's events with many matches, unless such events are too many."""
    counts, packs, keys = lengths_of(matched.matches.offsets), Packs(), NO_ALERTS.key
    if not (alert_state.is_empty or judge.needs_all) and len(
        at := (counts >= LARGE_BATCH_MATCHES_MIN).nonzero()[0]
    ):
        keys = yield from alert_state.keys_with_alerts(matched, judge.policies)
        wanted = distinct(keys.reshape(-1, len(counts))[:, at].ravel())
        wanted = wanted[wanted != NO_KEY]
        if np.count_nonzero(is_among(keys, wanted)) <= LARGE_BATCH_EVENTS_MAX:
            found = yield from alert_state.table.find(wanted, LARGE_BATCH_EVENTS_MAX)
            packs = packs if found is None else found.crowded
    return (yield from find_difference(judge, alert_state, matched.matches, keys, packs))


def _late_for_all(judge: Judge) -> Mask | None:
    """Return the late events, if the tenant's queues agree on which they are."""
    for order, is_late in judge.lateness.late:
        count = sum([len(source.queues) for source in judge.policies.sources[judge.tenant]])
        if len(order.queues) == count:
            return is_late
    return None


def _crowded_keys(
    judge: Judge, alert_state: AlertState, matches: Merged, keys: U8, stored: Runs, is_ignored: Mask | None
) -> list[_Key]:
    """Return the stored keys, except those whose events count for only some queues."""
    offsets, rows = matches
    at = is_among(keys, distinct(np.array(stored.packs.keys, np.uint64))).nonzero()[0]
    event, excluded = at % (len(offsets) - 1), set[int]()
    if is_ignored is not None:
        at, event = at[~is_ignored[event]], event[~is_ignored[event]]
    else:
        for _, is_late in judge.lateness.late:
            excluded.update(keys[at[is_late[event]]].tolist())
    lists = defaultdict[int, list[tuple[I4, list[int]]]](list)
    for key, one, start, stop in zip(
        keys[at].tolist(), event.tolist(), offsets[event].tolist(), offsets[event + 1].tolist(), strict=True
    ):
        own, found = lists[key], rows[start:stop]
        if own and len(own[-1][0]) == len(found) and own[-1][0].tobytes() == found.tobytes():
            own[-1][1].append(one)
        else:
            own.append((found, [one]))
    crowded, bounds, owners = [], stored.pack_bounds.tolist(), stored.packs.keys
    for first, stop in pairwise([*run_starts(np.array(owners, np.uint64)).tolist(), len(owners)]):
        if (key := owners[first]) not in excluded:
            own_bounds = [one - bounds[first] for one in bounds[first : stop + 1]]
            known = alert_state.known_rows.of(
                judge.takers.catalogue, key, stored.packs.values[first:stop], own_bounds
            )
            crowded.append(_Key(slice(bounds[first], bounds[stop]), known, lists[key]))
    return crowded


def _at_rest(judge: Judge, alert_state: AlertState, stored: Runs) -> tuple[Mask, Mask]:
    """Return `at_rest` for each stored alert."""
    policies, shared = judge.policies, stored.shared
    spans_us: dict[int, tuple[int, int]] = {}
    for order, times_us in judge.lateness.times:
        if len(times_us):
            spans_us |= dict.fromkeys(order.queues, (int(times_us.min()), int(times_us.max())))
    is_steady, is_inert = (
        one.repeat(stored.counts) for one in at_rest(shared, policies, judge.now, spans_us)
    )
    if (is_digest := policies.column("is_digest")[policies.slots(shared.queue)]).any():
        alerts = stored.take(at := (is_digest.repeat(stored.counts) & (is_steady | is_inert)).nonzero()[0])
        at = at[
            (alerts.sequence > 0) & (alerts.seen == 0)
            | ~alert_state.precede_backlog(alerts.queue, alerts.sequence)
        ]
        is_steady[at] = is_inert[at] = False
    return is_steady, is_inert


def _replaced(matches: Merged, left: dict[int, I4]) -> Merged:
    """Give some events other matches."""
    counts, pieces, first = lengths_of(matches.offsets), list[I4](), 0
    for event in sorted(left):
        pieces += matches.rows[first : matches.offsets[event]], left[event]
        counts[event], first = len(left[event]), matches.offsets[event + 1]
    return Merged(np.append(0, counts.cumsum()), np.concatenate([*pieces, matches.rows[first:]]))
