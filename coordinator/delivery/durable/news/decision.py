"""Decides which matches of a publication are news, and what is to be remembered; pure functions on arrays.

They follow the table of transitions in ``docs/guides/alerts.md``, for all events of a pair at once. The time
is the same for all of them. The events that *end* a pair's match divide its offers into *episodes*, of which
number 0 continues a match that was reported before. The table then comes to this:

- Without a cooldown, the first offer of each later episode is news.
- With one, at most one offer is: the first that starts an episode, or with ``repeat`` the first of all.
- An episode is *reported* if it is number 0 or has news. Only such a one is remembered, or cleared.
- In a digest, each end takes back its episode's news and cooldown, so only the last episode counts.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.coordinator.delivery.durable.endings import NEVER, NO_ROW, Gaps
from pubsub_cluster.coordinator.delivery.durable.grouping import lengths_of, mixed, run_starts, with_end
from pubsub_cluster.coordinator.delivery.durable.news.pairs import (
    NO_PAIRS,
    Found,
    Mask,
    Pairs,
    pair_identities,
)
from pubsub_cluster.coordinator.delivery.durable.news.policies import Now, Policies
from pubsub_cluster.coordinator.steps import Steps

NO_KEY = 0
NO_OFFER = -1
FindEnds = Callable[[Gaps], Steps[tuple[I8, I4] | None]]
"""As `Endings.find`, but with `NO_ROW` where the queue is not to notify."""
_HALF = np.uint64(32)


class Offers(NamedTuple):
    """Matches, each for one queue; those of one subscription and queue are in the order of their events.

    Attributes
    ----------
    event : int64[m]
        Index into the keys.
    """

    event: I8
    rule: U8
    queue: U4
    slot: I8


class Cleared(NamedTuple):
    """The ends that owners are told of, by ascending handle: an index into the keys, a row and a queue."""

    event: I8
    row: I4
    queue: U4


class Decision(NamedTuple):
    """The outcome of a publication. It changes nothing until it is applied.

    Attributes
    ----------
    is_news : bool[m]
        For each offer.
    found : Found
        The pairs of the publication's keys; `is_replaced` marks those that change.
    before, after : Pairs
        The pairs that change. A new `Pairs.sequence` is still 0.
    digested : int64[c]
        For each of them, the offer whose notification will have it in a digest, or `NO_OFFER`.
    was_waiting, is_told : bool[c]
        It has an earlier notification that can still leave a digest; it has news in this publication.
    """

    is_news: Mask
    found: Found
    is_replaced: Mask
    before: Pairs
    after: Pairs
    digested: I8
    was_waiting: Mask
    is_told: Mask
    cleared: Cleared | None = None


_NONE, _NO_INDICES = np.zeros(0, np.bool_), np.zeros(0, np.int64)
NO_DECISION = Decision(_NONE, Found(NO_PAIRS, []), _NONE, NO_PAIRS, NO_PAIRS, _NO_INDICES, _NONE, _NONE)
"""For a publication without offers, while nothing is remembered."""


def decide(
    find: Callable[[U8], Found | None],
    policies: Policies,
    tenant: int,
    keys: U8,
    offers: Offers,
    now: Now,
    is_waiting: Callable[[U4, I8], Mask],
    find_ends: FindEnds,
) -> Steps[Decision | None]:
    """Judge the offers of one tenant's publication. It pauses only where `find_ends` does.

    `find` returns the remembered pairs of keys, and `keys` has each event's key or `NO_KEY`.
    ``is_waiting(queues, sequences)`` says which notifications can still be withdrawn.
    If `find` or `find_ends` returns None, because it has too much to do, so does this.
    """
    key, ordered, now_us = keys[offers.event], np.sort(keys), now.at_us
    distinct = ordered[run_starts(ordered)]
    distinct = distinct[distinct != NO_KEY]
    is_one_each, has_key = len(distinct) == len(keys), key != NO_KEY
    if not (is_one_each or has_key.all()):
        # Such an offer has a key of its own, under which only a cooldown is remembered.
        key = np.where(has_key, key, mixed(pair_identities(key, offers.rule, offers.queue)))
        distinct = np.union1d(distinct, key[~has_key])
    if (found := find(distinct)) is None:
        return None
    if is_one_each and not found.pairs.size:
        return _of_new_things(found, policies, key, offers, now_us)

    identity = pair_identities(key, offers.rule, offers.queue)
    order = _stable_order(identity)
    event, has_key = offers.event[order], has_key[order]
    heads = run_starts(identity[order])
    lengths = lengths_of(with_end(heads, len(order)))
    tails, pair, firsts = heads + lengths - 1, np.arange(len(heads)).repeat(lengths), order[heads]
    offered = Pairs.zeros(len(heads))._replace(
        key=key[firsts], rule=offers.rule[firsts], queue=offers.queue[firsts]
    )
    before, source = _with_known(offered, identity[firsts], found.pairs, policies, tenant)

    slots = policies.slots(before.queue)
    was_matching = policies.is_matching(before, slots, now_us)
    is_cooling, has_cooldown = policies.is_cooling(before, slots, now), policies.cooldown_us[slots] > 0
    was_waiting = (before.seen > 0) & policies.is_digest[slots] & (before.sequence > 0)
    if was_waiting.any():
        was_waiting[was_waiting] = is_waiting(before.queue[was_waiting], before.sequence[was_waiting])
        was_matching |= was_waiting  # a key does not expire while it is in a digest

    count = len(heads)  # the offered pairs come first
    if not has_key.all():  # things that cannot be told apart must not silence each other
        has_cooldown[:count] &= has_key[heads] | ~policies.has_key[slots[:count]]
    # An edit of the expression makes a new pair, which takes over at its first offer.
    heirs = _heirs(before, count)
    is_edited = heirs != np.arange(before.size)
    is_cooling &= has_cooldown & ~is_edited

    # A gap precedes the first offer of each pair, and one follows each offer.
    by_key, start, stop = _gaps(keys, before.key, heirs, event, heads, tails)
    asked = (np.concatenate((was_matching, has_key)) & (start < stop)).nonzero()[0]
    has_ended, cleared = ~np.concatenate((was_matching, has_key)), None
    if len(asked):
        own = np.concatenate((np.arange(before.size), pair))[asked]
        handles = (before.rule[own] >> _HALF).astype(np.uint32)
        gaps = Gaps(by_key, start[asked], stop[asked], before.key[own], handles, before.queue[own])
        if (ended := (yield from find_ends(gaps))) is None:
            return None
        ends, rows = ended
        has_ended[asked] = ends != NEVER
    starts = has_ended[before.size - 1 : -1].copy()
    starts[heads] = has_ended[:count]
    episode = starts.cumsum()
    episode -= (episode[heads] - starts[heads])[pair]
    is_matching = ~(has_ended[: before.size] | is_edited)
    is_matching[:count] = ~has_ended[before.size + tails]
    has_started, repeats, is_digest = np.zeros((3, before.size), np.bool_)
    has_started[:count], repeats[:count] = episode[tails] > 0, policies.repeats[slots[:count]]
    is_digest[:count] = has_key[tails] & policies.is_digest[slots[:count]]

    is_cooling &= ~was_waiting | (is_matching & ~has_started)
    is_told = (has_started | repeats) & ~is_cooling & (is_matching | ~is_digest)
    is_first_due = episode == np.where(repeats[:count], episode[heads], 1)[pair]
    has_news = is_told[pair] & (is_first_due | (is_digest | ~has_cooldown)[pair])
    is_reported = has_news | (episode == 0)
    is_matching[:count] &= is_reported[tails]
    if len(asked):
        is_due = np.concatenate((was_matching, is_reported))[asked] & (ends != NEVER) & (rows != NO_ROW)
        if len(due := is_due.nonzero()[0]):
            due = due[handles[due].argsort(kind="stable")]
            cleared = Cleared(by_key[ends[due]], rows[due], gaps.queue[due])

    starts[heads] |= repeats[:count]
    is_news = starts & has_news & ~is_digest[pair]
    is_digested = is_digest & is_matching & (is_told | was_waiting)
    digested = np.full(before.size, NO_OFFER)
    chosen = np.flatnonzero(is_digested)
    is_news[tails[chosen]], digested[chosen] = True, order[tails[chosen]]

    seen = policies.seen_again(before, slots, now)
    after = before._replace(
        seen=(seen * is_matching).astype(np.uint32),
        told=np.where(is_told & has_cooldown, now_us or 1, before.told * is_cooling),
        sequence=before.sequence * (is_matching & ~has_started & ~is_digested),
    )
    changed = np.flatnonzero(
        is_digested
        | was_waiting  # if it stays, it keeps its notification from being withdrawn for another pair
        | (after.seen != before.seen)
        | (after.told != before.told)
        | (after.sequence != before.sequence)
    )
    is_replaced = np.zeros(found.pairs.size + 1, np.bool_)
    is_replaced[source[changed]] = True
    in_given_order = np.empty_like(is_news)
    in_given_order[order] = is_news
    return Decision(
        in_given_order,
        found,
        is_replaced[:-1],
        before.take(changed),
        after.take(changed),
        digested[changed],
        was_waiting[changed],
        is_told[changed],
        cleared,
    )


def _of_new_things(found: Found, policies: Policies, key: U8, offers: Offers, now_us: int) -> Decision:
    """Return what `decide` comes to if each event has a key of its own, of which nothing is remembered."""
    size, slots = len(key), offers.slot
    never, none = np.zeros(size, np.int64), np.zeros(size, np.bool_)
    seen, told = policies.seen_now(slots, now_us), (policies.cooldown_us[slots] > 0) * (now_us or 1)
    before = Pairs(key, offers.rule, offers.queue, np.zeros(size, np.uint32), never, never)
    after = Pairs(key, offers.rule, offers.queue, seen.astype(np.uint32), told, never.copy())
    digested = np.where(policies.is_digest[slots], np.arange(size), NO_OFFER)
    return Decision(~none, found, _NONE, before, after, digested, none, ~none)


def _stable_order(values: U8) -> I8:
    """Sort stably. Most values are distinct, and then NumPy's faster, unstable sort gives the same order."""
    order = values.argsort()
    ordered = values[order]
    return values.argsort(kind="stable") if (ordered[1:] == ordered[:-1]).any() else order


def _heirs(pairs: Pairs, offered_count: int) -> I8:
    """Return for each pair the offered one with its key, handle and queue; or its own index."""
    heirs = np.arange(pairs.size)
    if 0 < offered_count < pairs.size:
        same = pair_identities(pairs.key, pairs.rule >> _HALF, pairs.queue)
        order, others = same[:offered_count].argsort(), same[offered_count:]
        near = order.take(same[order].searchsorted(others), mode="clip")
        np.copyto(heirs[offered_count:], near, where=same[near] == others)
    return heirs


def _gaps(keys: U8, pair_keys: U8, heirs: I8, event: I8, heads: I8, tails: I8) -> tuple[I8, I8, I8]:
    """Return the events by key, and the bounds of the gaps among them: of each pair, then of each offer."""
    keyed = keys.nonzero()[0]
    by_key = keyed[_stable_order(keys[keyed])]
    ordered, places = keys[by_key], np.zeros(len(keys), np.int64)
    places[by_key] = np.arange(len(by_key))
    offered, high = places[event], ordered.searchsorted(pair_keys, "right")
    following = np.empty_like(offered)
    following[:-1], following[tails] = offered[1:], high[: len(heads)]
    high[: len(heads)] = offered[heads]
    start = np.concatenate((ordered.searchsorted(pair_keys), offered + 1))
    return by_key, start, np.concatenate((high[heirs], following))


def _with_known(
    offered: Pairs, identities: U8, known: Pairs, policies: Policies, tenant: int
) -> tuple[Pairs, I8]:
    """Return the offered pairs as they are remembered, followed by the other remembered pairs of the keys.

    Also return each one's index in `known`, or -1. `identities` are those of `offered`, ascending.
    """
    if not known.size:
        return offered, np.full(offered.size, -1)
    # A tenant could choose a key whose hash equals that of another tenant's.
    own = np.flatnonzero(policies.tenant[policies.slots(known.queue)] == tenant)
    wanted = known.identities()[own]
    at = identities.searchsorted(wanted)
    is_offered = np.append(identities, np.uint64(0))[at] == wanted
    source = np.concatenate([np.full(offered.size, -1), own[~is_offered]])
    source[at[is_offered]] = own[is_offered]
    before, new = known.take(source), np.flatnonzero(source < 0)
    for column, values in zip(before.columns(), offered.columns(), strict=True):
        column[new] = values[new]
    return before, source
