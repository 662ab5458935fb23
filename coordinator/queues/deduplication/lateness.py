"""Finds a publication's late events, and hides them from the queues that have `order_by`.

An event is *late* if its key has had a newer one in an earlier batch. Within a batch, the events of a key
swap *places* so that they count oldest first.

An event's *rank* is its value of `order_by` as an integer, and is
compared only within a *scale*, such as ISO text or epoch seconds. Queues with the same settings share an
*order*, which is the newest rank of each key.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from itertools import compress
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, Mask
from pubsub_cluster.alerts.new_clocks import behind_of, follow_runs
from pubsub_cluster.alerts.ordering import (
    NO_RANK,
    NO_SCALE,
    TIME_SCALES,
    are_versions,
    find_late,
    find_late_across,
    repeats_hours,
    sorted_places,
    times_s,
    times_us,
    zone_of,
)
from pubsub_cluster.alerts.transitions import SECONDS_MAX, seconds_of
from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.base.grouping import distinct, distinct_with_indices, mixed
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.newest import NewestRanks
from pubsub_cluster.coordinator.queues.deduplication.order_health import (
    LATE_LEAD,
    STILL_RANKS,
    UNORDERED_LEAD,
)
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import KeySource, Order, QueuePolicies
from pubsub_cluster.coordinator.queues.deduplication.split_keys import spelt_keys
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.store.state.newest_rows import entries_of
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import KEY_TTL_S_DEFAULT


class Lateness(NamedTuple):
    """What `order_by` makes of a publication.

    Attributes
    ----------
    late : sequence of (Order, bool[events])
        Each order with the queues for which it has late events, and which these are.
    ranks : bytes
        See `Update`.
    figures : sequence of (str, int, int)
        A figure's name, a queue and a count.
    times : sequence of (Order, int64[events])
        Each order that has a queue with `event_time`, and when each event counts.
    places : sequence of (Order, int64[events])
        Each order for which the publication is not sorted, and the place of each event.
    lasting : sequence of (uint64[n], int64[n], int64[n])
        The `Alerts.key`, name and rank of each of `ranks` that an alarm would keep.
    had_ranks : sequence of (Order, bool[events])
        Which events' keys each order knew already.
    values : mapping of int to bytes
        See `Update`.
    """

    late: Sequence[tuple[Order, Mask]] = ()
    ranks: bytes = b""
    figures: Sequence[tuple[str, int, int]] = ()
    times: Sequence[tuple[Order, I8]] = ()
    places: Sequence[tuple[Order, I8]] = ()
    lasting: Sequence[tuple[U8, I8, I8]] = ()
    had_ranks: Sequence[tuple[Order, Mask]] = ()
    values: Mapping[int, bytes] = {}

    def final_ranks(self, alarmed: Sequence[U8]) -> bytes:
        """Return `ranks`, in which those of some keys do not expire. A key's next event replaces them."""
        entries = [self.ranks]
        for keys, names, ranks in self.lasting if alarmed else ():
            is_kept = np.isin(keys, np.concatenate(alarmed))
            entries.append(entries_of(names[is_kept], ranks[is_kept], SECONDS_MAX))
        return b"".join(entries)

    def places_of(self, queue: U4, event: I8) -> I8:
        """Return the place of each of some events for a queue."""
        found = event
        for order, places in self.places:
            found = np.where(np.isin(queue, order.queues), places[event], found)
        return found

    def counts(self, queue: U4, event: I8) -> Mask:
        """Return which matches count, given each one's queue and event."""
        counts = np.ones(len(event), np.bool_)
        for order, is_late in self.late:
            counts &= ~(is_late[event] & np.isin(queue, order.queues))
        return counts


def find_lateness(
    matched: Matched,
    policies: QueuePolicies,
    newest: NewestRanks,
    now_us: int,
    held_back: Callable[[int, U8, I8], Steps[I8]],
    keys_by: Callable[[KeySource, Matched], Steps[U8]],
) -> Steps[Lateness]:
    """Compare a publication's events with the newest of their keys; raises `StoreError`.

    `held_back` is `find_held_back`, with its last three arguments left open.
    """
    late, ranks, figures = [], list[bytes](), list[tuple[str, int, int]]()
    times, places = list[tuple[Order, I8]](), list[tuple[Order, I8]]()
    had_ranks = list[tuple[Order, Mask]]()
    lasting, tenant = list[tuple[U8, I8, I8]](), tenant_of(matched.publisher)
    for order in policies.orders.get(tenant, {}).values():
        assert matched.positions_of is not None
        if ranks:
            yield None
        keys = yield from matched.keys_of(order.key)
        # Before an injected clock has a time, all times would be in its future.
        present_us = time.time_ns() // 1_000 if now_us == INT64_MIN else now_us
        zone = zone_of(order.attribute, matched.schema)
        scale, rank = yield from matched.positions_of(order.attribute, present_us, zone, False)
        usable = ((keys != NO_KEY) & (scale != NO_SCALE)).nonzero()[0]
        member = matched.members_of(np.arange(len(keys))).astype(np.uint64)  # each is sorted by itself
        if (own_places := sorted_places(mixed(keys + member), scale, rank, usable)) is not None:
            places.append((order, own_places))
            usable = usable[own_places[usable].argsort()]
        keyed_count, ordered_count, timed_count = int(np.count_nonzero(keys)), len(usable), 0
        settings = [policies.definitions[queue].settings for queue in order.queues]
        if has_event_time := any(one.event_time for one in settings):
            timed = rank
            if repeats_hours(zone):
                _, timed = yield from matched.positions_of(order.attribute, present_us, zone, True)
            own_us = times_us(scale, timed, order.attribute, matched.schema, present_us)
            timed_count = int(np.count_nonzero(own_us[usable] != NO_RANK))
            times.append((order, np.where(own_us == NO_RANK, present_us, own_us)))
        is_late, forms = np.zeros(len(keys), np.bool_), _forms_in(order, scale[usable], rank[usable])
        if forms:
            own = keys[usable], scale[usable], rank[usable]
            is_late[usable] = yield from _late_in_other_forms(order, forms, *own, newest, seconds_of(now_us))
            usable = usable[~is_late[usable]]
        names, series = distinct_with_indices(_names(order, keys[usable], scale[usable]))
        before = yield from newest.find(names, seconds_of(now_us))
        for spelt in (yield from spelt_keys(matched, order.key))[1:] if order.has_split_keys else ():
            old = spelt[usable]
            if len(at := (old != keys[usable]).nonzero()[0]):
                old_names, name_idx = distinct_with_indices(_names(order, old[at], scale[usable[at]]))
                stored = yield from newest.find(old_names, seconds_of(now_us))
                np.maximum.at(before, series[at], stored[name_idx])
        has_counted = np.zeros(len(names), np.bool_)
        had_ranks.append((order, np.zeros(len(keys), np.bool_)))
        had_ranks[-1][1][usable] = before[series] != NO_RANK
        is_late[usable], after = find_late(series, rank[usable], before)
        if is_late[usable].any():
            runs, is_restarted = yield from _follow_runs(newest, names, series, rank[usable], before, now_us)
            ranks.append(runs)
            if is_restarted.any():
                is_late[usable[is_restarted]] = False
                after[series[is_restarted]] = rank[usable[is_restarted]]
        has_counted[series[~is_late[usable]]] = True
        ttl_s = max(one.newest_ttl_s for one in settings)
        until_s = min(seconds_of(now_us) + ttl_s, SECONDS_MAX)
        ranks.append(entries_of(names[has_counted], after[has_counted], until_s))
        keeping = {queue for queue, one in zip(order.queues, settings, strict=True) if one.alarms_keep_newest}
        for source in policies.sources[tenant] if keeping else ():
            if not keeping.isdisjoint(source.queues):
                alert_keys = np.zeros(len(names), np.uint64)
                alert_keys[series] = (yield from keys_by(source, matched))[usable]
                lasting.append((alert_keys[has_counted], names[has_counted], after[has_counted]))
        if forms and has_counted.any():
            marks = _form_names(order, sorted(order.forms))
            ranks[-1] += entries_of(
                marks, np.zeros(len(marks), np.int64), SECONDS_MAX if keeping else until_s
            )
        late_count = int(np.count_nonzero(is_late))
        resent_count = 0
        if late_count or order.overlaps:
            resent_count = order.overlaps.explained(
                names[series], is_late[usable], rank[usable] == before[series]
            )
        still_count, still, standstills = 0, usable[:0], order.standstills
        if has_event_time and np.count_nonzero(is_still := has_counted & (after < before + STILL_RANKS)):
            still = usable[is_still[series] & ~is_late[usable]]
            still_count = round(standstills.share(names[is_still], after[is_still], present_us) * len(still))
        for queue, own_settings in zip(order.queues, settings, strict=True):
            usable_count, stuck_count = ordered_count, late_count - resent_count
            if own_settings.event_time:
                if still_count:
                    held = distinct(series[np.isin(usable, (yield from held_back(queue, keys, still)))])
                    if standstills.share(names[held], after[held], present_us):
                        standstills.held_at_us[queue] = present_us
                usable_count = timed_count
                stuck_count += still_count * standstills.holds_back(queue, present_us)
            figures += _figures(queue, keyed_count, keyed_count - usable_count, late_count, stuck_count)
        listening = [queue for queue in order.queues if policies.of(queue).listens]
        if late_count and (others := [queue for queue in order.queues if queue not in listening]):
            late.append((order._replace(queues=others), is_late))
        if listening:  # only a newer event is a sign of life
            is_old = is_late.copy()
            is_old[usable] |= rank[usable] == before[series]
            late += [(order._replace(queues=listening), is_old)] * bool(is_old.any())
    return Lateness(late, b"".join(ranks), figures, times, places, lasting, had_ranks)


def _follow_runs(
    newest: NewestRanks, names: I8, series: I8, rank: I8, before: I8, now_us: int
) -> Steps[tuple[bytes, Mask]]:
    """Return the entries of the runs that late events change, and which events come from a new clock."""
    behind, now_s = behind_of(series, rank, before), seconds_of(now_us)
    own = mixed(mixed(names[behind].view(np.uint64)) + before[behind].view(np.uint64))
    names = np.array([own, mixed(own)]).view(np.int64)
    stored = (yield from newest.find(names.ravel(), now_s)).reshape(2, -1)
    runs, is_restarted = follow_runs(series, rank, behind, stored, now_s)
    is_changed, until_s = (runs != stored).any(0), min(now_s + int(KEY_TTL_S_DEFAULT), SECONDS_MAX)
    return entries_of(names[:, is_changed].ravel(), runs[:, is_changed].ravel(), until_s), is_restarted


def _figures(
    queue: int, keyed_count: int, unordered_count: int, late_count: int, stuck_count: int
) -> list[tuple[str, int, int]]:
    counts = {
        "without_order": unordered_count,
        "late": late_count,
        UNORDERED_LEAD: 2 * unordered_count - keyed_count,
        LATE_LEAD: 2 * stuck_count - keyed_count,
    }
    return [(name, queue, count) for name, count in counts.items() if count]


def _names(order: Order, keys: U8, scales: U8) -> I8:
    """Return under which names the newest ranks of some keys are stored."""
    return mixed(mixed(keys ^ order.salt) + scales).view(np.int64)


def _form_names(order: Order, forms: Sequence[int]) -> I8:
    """Return the names of the entries that say in which scales an order has had times."""
    return _names(order, np.full(len(forms), NO_KEY, np.uint64), np.array(forms, np.uint64))


def _forms_in(order: Order, scale: U8, rank: I8) -> list[int]:
    """Return the scales of these events that hold times and not versions, in this batch or an earlier one."""
    scales = distinct(scale)
    if order.forms.issuperset(known := scales.tolist()):
        return list(known)
    if are_versions(scale, rank):
        return []
    highest = np.array([rank[scale == one].max() for one in scales], np.int64)
    forms: list[int] = scales[times_s(scales, highest) != NO_RANK].tolist()
    return forms


def _late_in_other_forms(
    order: Order, forms: list[int], keys: U8, scale: U8, rank: I8, newest: NewestRanks, now_s: int
) -> Steps[Mask]:
    """Compare times across their forms. Most queues only ever see one, and then this reads nothing."""
    seen = order.forms
    if is_first := not seen:
        stored = yield from newest.find(_form_names(order, TIME_SCALES), now_s)
        seen.update(compress(TIME_SCALES, (stored != NO_RANK).tolist()))
    if not order.is_marked:
        # Forms from before the marks show in the first events after a start, and in keys that change theirs.
        names, at = np.unique(_names(order, keys, scale), return_index=True)
        own = yield from newest.find(names, now_s)
        probed = distinct(keys[at] if is_first else keys[at[own == NO_RANK]])
        scales = np.array([one for one in TIME_SCALES if one not in seen], np.uint64).repeat(len(probed))
        stored = yield from newest.find(_names(order, np.resize(probed, len(scales)), scales), now_s)
        seen.update(scales[times_s(scales, stored) != NO_RANK].tolist())
    seen.update(forms)
    if len(seen) == 1:
        return np.zeros(len(keys), np.bool_)
    keys, key_idx = np.unique(keys, return_inverse=True)
    newest_s = np.full(len(keys), NO_RANK)
    for form in sorted(seen):
        scales = np.full(len(keys), form, np.uint64)
        stored = yield from newest.find(_names(order, keys, scales), now_s)
        newest_s = np.maximum(newest_s, times_s(scales, stored))
    return find_late_across(key_idx, times_s(scale, rank), newest_s)
