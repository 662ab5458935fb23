"""Lines up the events of a batch for each alert.

An alert sees all events of its key. Those that match its subscription are its *offers*. Others form *gaps*:
one before its first offer, and one after each offer. Which event of a gap ends the match depends on
`clear_when`, so the caller finds that out, and passes it to `decide`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, UPDATED, Alerts, Mask, alert_identities
from pubsub_cluster.alerts.policies import Now, Policies
from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.base.grouping import lengths_of, mixed, run_starts, with_end

NEVER = -1


class Offers(NamedTuple):
    """Matches, each for one queue; those of one subscription and queue are in the order of their events.

    Attributes
    ----------
    event : int64[m]
        Index into the batch's keys.
    slot : int64[m]
        Of the queue; see `Policies`.
    """

    event: I8
    rule: U8
    queue: U4
    slot: I8


class Gaps(NamedTuple):
    """Runs of a key's events that follow a match of a subscription and do not match it.

    Gap i has the events ``events[start[i] : stop[i]]``: at least one, unless it `Timeline.is_renewed`.
    """

    events: I8
    start: I8
    stop: I8
    key: U8
    rule: U8
    handle: U4
    queue: U4

    def take(self, chosen: I8 | Mask) -> Gaps:
        """Return some of the gaps."""
        return Gaps._make([self.events, *[column[chosen] for column in self[1:]]])


def own_keys(rule: U8, queue: U4) -> U8:
    """Return the keys under which the cooldowns of offers without a key are remembered."""
    return mixed(alert_identities(np.zeros_like(rule), rule, queue))


class Timeline:
    """The alerts that a batch concerns, with their offers and gaps.

    `known` has the alerts of the keys and the `own_keys`. ``is_waiting(queues, sequences)`` says which
    notifications can still leave their digests. Of the others, `is_unsettled` finds the leased and the dead.

    Attributes
    ----------
    before : Alerts
        The offered alerts, then the other known ones. `source` has their indices in `known`, or -1.
    is_unsettled : bool[alerts]
        Its notification can no longer be updated, but may yet be tested against an edited subscription.
    is_edited : bool[alerts]
        The subscription has another expression now, whose alert in `heirs` takes over at its first offer.
    has_followed : bool[alerts]
        With `notify_once`, it has been given its subscription's new expression instead.
    order : int64[m]
        The offers by alert. `alert` and `has_key` are in this order.
    heads, tails : int64[offered alerts]
        The places there of each alert's first and last offer.
    gaps : Gaps
        Those that can end a match. `gap_idx` has their indices among all: of each alert, then of each offer.
    is_renewed : bool[alerts + m]
        For all gaps: with `silence_s` an offer follows, which ends the alarm before it begins the next wait.
    """

    before: Alerts
    source: I8
    slots: I8
    heirs: I8

    def __init__(
        self,
        known: Alerts,
        keys: U8,
        offers: Offers,
        policies: Policies,
        now: Now,
        is_waiting: Callable[[U4, I8], Mask],
        is_unsettled: Callable[[U4, I8], Mask] | None = None,
    ) -> None:
        self.policies, self.now = policies, now
        self._group(known, keys[offers.event], offers)
        self.has_followed = np.zeros(self.before.size, np.bool_)
        if policies.any_notifies_once:
            if (followed := self._following_edits(known)) is not None:
                self._group(followed, keys[offers.event], offers)
                self.has_followed = (followed.rule != known.rule)[self.source] & (self.source >= 0)
            self.before = self.before._replace(seen=policies.last_seen(self.before, self.slots))
        before = self.before
        self.was_waiting = held = policies.is_digest[self.slots] & (before.sequence > 0)
        self.is_unsettled = left = np.zeros(before.size, np.bool_)
        if len(at := held.nonzero()[0]):
            held[at] = is_waiting(before.queue[at], before.sequence[at])
            if is_unsettled is not None and len(at := at[~held[at]]):
                left[at] = is_unsettled(before.queue[at], before.sequence[at])
            left |= held & (before.seen == 0)  # the match ended while it was leased, and it has come back
            held &= before.seen > 0
        # A key does not expire while it is in a digest.
        self.was_matching = policies.is_matching(before, self.slots, now.at_us) | held
        self._find_gaps(keys, offers.event[self.order], self.heirs)

    def begins_pending(self) -> Mask:
        """Return which `gaps` come before any offer of a pending alert."""
        found: Mask = np.append(self.before.is_unreported(), False).take(self.gap_idx, mode="clip")
        return found

    def _group(self, known: Alerts, key: U8, offers: Offers) -> None:
        if not (has_key := key != NO_KEY).all():
            key = np.where(has_key, key, own_keys(offers.rule, offers.queue))
        identity = alert_identities(key, offers.rule, offers.queue)
        self.order = order = _stable_order(identity)
        self.heads = heads = run_starts(identity[order])
        lengths, firsts = lengths_of(with_end(heads, len(order))), order[heads]
        self.tails, self.alert = heads + lengths - 1, np.arange(len(heads)).repeat(lengths)
        self.has_key = has_key[order]
        offered = Alerts.padded(key[firsts], offers.rule[firsts], offers.queue[firsts])
        self.before, self.source = _with_known(offered, identity[firsts], known)
        self.slots = self.policies.slots(self.before.queue)
        self.heirs = _heirs(self.before, len(heads))
        self.is_edited = self.heirs != np.arange(self.before.size)

    def _following_edits(self, known: Alerts) -> Alerts | None:
        """With `notify_once`, give reported alerts the edited expressions; return None if there are none."""
        if not self.is_edited.any():
            return None
        follows = self.is_edited & self.policies.notifies_once[self.slots] & ~self.before.is_unreported()
        rule = known.rule.copy()
        rule[self.source[follows]] = self.before.rule[self.heirs[follows]]
        return known._replace(rule=rule) if follows.any() else None

    def _find_gaps(self, keys: U8, event: I8, heirs: I8) -> None:
        before, count, keyed = self.before, len(self.heads), keys.nonzero()[0]
        by_key = keyed[_stable_order(keys[keyed])]
        ordered, places = keys[by_key], np.zeros(len(keys), np.int64)
        places[by_key] = np.arange(len(by_key))
        offered, high = places[event], ordered.searchsorted(before.key, "right")
        following = np.empty_like(offered)
        following[:-1], following[self.tails] = offered[1:], high[:count]
        high[:count] = offered[self.heads]
        start = np.concatenate((ordered.searchsorted(before.key), offered + 1))
        stop = np.concatenate((high[heirs], following))
        is_open = self.was_matching
        if self.policies.any_notifies_once:  # no worker needs to test `clear_when` for what stays reported
            is_open = is_open & (
                ~self.policies.notifies_once[self.slots] | self.was_waiting | before.is_unreported()
            )
        can_end = np.concatenate((is_open | (before.alarm == UPDATED), self.has_key))
        own, has_events = np.concatenate((np.arange(before.size), self.alert)), start < stop
        self.is_renewed = renewed = np.zeros(len(own), np.bool_)
        if self.policies.any_listens:
            renewed[:] = (self.policies.listens[self.slots] & (heirs < count))[own]
            renewed[before.size + self.tails] = False
            has_events &= ~renewed  # which event ends it matters only for a clearing
            has_events[: before.size] |= renewed[: before.size] & ~before.is_pending()
        self.gap_idx = at = (can_end & has_events).nonzero()[0]
        own = own[at]
        self.gaps = Gaps(
            by_key,
            start[at],
            stop[at],
            before.key[own],
            before.rule[own],
            before.handles()[own],
            before.queue[own],
        )


def _stable_order(values: U8) -> I8:
    """Sort stably. Most values are distinct, and then NumPy's faster, unstable sort gives the same order."""
    order = values.argsort()
    ordered = values[order]
    return values.argsort(kind="stable") if (ordered[1:] == ordered[:-1]).any() else order


def _heirs(alerts: Alerts, offered_count: int) -> I8:
    """Return for each alert the offered one with its key, handle and queue; or its own index."""
    heirs = np.arange(alerts.size)
    if 0 < offered_count < alerts.size:
        same = alert_identities(alerts.key, alerts.handles().astype(np.uint64), alerts.queue)
        order, others = same[:offered_count].argsort(), same[offered_count:]
        near = order.take(same[order].searchsorted(others), mode="clip")
        np.copyto(heirs[offered_count:], near, where=same[near] == others)
    return heirs


def _with_known(offered: Alerts, identities: U8, known: Alerts) -> tuple[Alerts, I8]:
    """Return `Timeline.before` and `Timeline.source`. `identities` are those of `offered`, ascending."""
    if not known.size:
        return offered, np.full(offered.size, -1)
    wanted = known.identities()
    at = identities.searchsorted(wanted)
    is_offered = np.append(identities, np.uint64(0))[at] == wanted
    source = np.concatenate([np.full(offered.size, -1), (~is_offered).nonzero()[0]])
    source[at[is_offered]] = is_offered.nonzero()[0]
    before, new = known.take(source), np.flatnonzero(source < 0)
    for column, values in zip(before.columns(), offered.columns(), strict=True):
        column[new] = values[new]
    return before, source
