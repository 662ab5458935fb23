"""Keeps from the queues with `notify_new` the matches that are no news to their owners.

Such a match counts as if it had not happened. That changes nothing, since a match that has an alert always
counts. So the decision can go on treating alerts as independent of each other.
"""

from collections.abc import Callable, Sequence

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, Mask, hash_of
from pubsub_cluster.alerts.history import Batch
from pubsub_cluster.alerts.transitions import IN_DIGEST, NotificationState, is_matching, seconds_of
from pubsub_cluster.base.arrays import I4, I8, U4
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.coordinator.queues.deduplication.key_records import News
from pubsub_cluster.coordinator.queues.deduplication.standby import at_latest_events, hearers

_HALF = np.uint64(32)


def counting_matches(
    batch: Batch, news: Sequence[News], events: I8, since: I8, owners: I4, owners_of: Callable[[U4], I4]
) -> tuple[Mask, I8]:
    """Return which matches count, and those for `standby`, given each one's `Change.since` and owner.

    `events` is as in `Judge`, and `owners_of` returns the owners of handles.
    """
    known, policies, (key_idx, rule, queue, _) = batch.known, batch.policies, batch.matches
    slots, key, event = policies.slots(queue), batch.keys[key_idx], events[key_idx]
    is_exempt = ~policies.column("notifies_new")[slots] | (key == NO_KEY)
    earliest_s = np.maximum(seconds_of(batch.now.at_us) - policies.column("ttl_s")[slots], 0)
    is_new, change_count = np.zeros(len(key), np.bool_), np.zeros(len(key), np.int64)
    for one in news:
        own = slice(None) if len(news) == 1 else np.isin(queue, one.queues)
        is_new[own] = (one.version[event[own]] >= since[own]) & (one.at_s[event[own]] > earliest_s[own])
        change_count[own] = one.change_count[event[own]]
    may_be_owed = is_new.copy()
    if len(distinct(batch.keys)) < len(batch.keys):  # an earlier event of this batch may tell the owner
        at = (is_new & ~(policies.column("is_digest") | policies.column("holds"))[slots]).nonzero()[0]
        names = hash_of(key[at], queue[at], owners[at], change_count[at])
        _, first, name_idx = np.unique(names, return_index=True, return_inverse=True)
        is_new[at] = event[at] == event[at[first[name_idx]]]
    if known.size:
        states, is_unchanged = batch.notification_states, change_count == 0
        is_alive = policies.select(is_matching, known, batch.now) | np.isin(states, IN_DIGEST)
        alive = distinct(hash_of(known.key, known.queue, known.rule >> _HALF)[is_alive])
        is_exempt |= is_unchanged & is_among(hash_of(key, queue, rule >> _HALF), alive)
        if len(at := (may_be_owed & is_unchanged & ~is_exempt).nonzero()[0]):
            is_told = is_alive & ~known.is_pending() & (states != NotificationState.WAITING)
            heard, names = hearers(known.take(is_told), owners_of), hash_of(key[at], queue[at], owners[at])
            is_new[at] &= ~is_among(names, distinct(heard))
            # Only a digest knows which notifications have arrived.
            is_digest = policies.column("is_digest")[policies.slots(known.queue)]
            has_arrived = (is_digest & (states == NotificationState.NONE))[is_told]
            may_be_owed[at] = ~is_among(names, distinct(heard[has_arrived]))
    counts: Mask = is_exempt | is_new
    return counts, at_latest_events(batch, (may_be_owed & ~counts).nonzero()[0])
