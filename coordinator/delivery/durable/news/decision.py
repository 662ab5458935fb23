"""Decides which matches of a publication are news, and what is to be remembered; pure functions on arrays.

For one queue without digests, this is what they compute for each event in turn::

    for rule in matched:
        if rule not in matching[key] and now >= told[key, rule] + cooldown:
            notify(rule)
            told[key, rule] = now
    matching[key] = matched

In a digest only a key's last event can be notified. It also replaces that key's waiting notification.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.coordinator.delivery.durable.grouping import lengths_of, mixed, run_starts, with_end
from pubsub_cluster.coordinator.delivery.durable.news.pairs import (
    NO_PAIRS,
    Found,
    Mask,
    Pairs,
    pair_identities,
)
from pubsub_cluster.coordinator.delivery.durable.news.policies import Policies, seconds_of

NO_KEY = 0
NO_OFFER = -1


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
    was_waiting, has_started : bool[c]
        Its earlier notification is withdrawn from a digest; it has started to match in this publication.
    """

    is_news: Mask
    found: Found
    is_replaced: Mask
    before: Pairs
    after: Pairs
    digested: I8
    was_waiting: Mask
    has_started: Mask


_NONE, _NO_INDICES = np.zeros(0, np.bool_), np.zeros(0, np.int64)
NO_DECISION = Decision(_NONE, Found(NO_PAIRS, []), _NONE, NO_PAIRS, NO_PAIRS, _NO_INDICES, _NONE, _NONE)
"""For a publication without offers, while nothing is remembered."""


def decide(
    find: Callable[[U8], Found],
    policies: Policies,
    tenant: int,
    keys: U8,
    offers: Offers,
    now_us: int,
    is_waiting: Callable[[U4, I8], Mask],
) -> Decision:
    """Judge the offers of one tenant's publication.

    `find` returns the remembered pairs of keys, and `keys` has each event's key or `NO_KEY`.
    ``is_waiting(queues, sequences)`` says which notifications can still be withdrawn.
    """
    key, ordered = keys[offers.event], np.sort(keys)
    distinct = ordered[run_starts(ordered)]
    distinct = distinct[distinct != NO_KEY]
    is_one_each, has_key = len(distinct) == len(keys), key != NO_KEY
    if not (is_one_each or has_key.all()):
        # Such an offer has a key of its own, under which only a cooldown is remembered.
        key = np.where(has_key, key, mixed(pair_identities(key, offers.rule, offers.queue)))
        distinct = np.union1d(distinct, key[~has_key])
    found = find(distinct)
    if is_one_each and not found.pairs.size:
        return _of_new_things(found, policies, key, offers, now_us)

    previous, is_last = _order_of_keys(keys)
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
    is_cooling, has_cooldown = policies.is_cooling(before, slots, now_us), policies.cooldown_us[slots] > 0
    was_waiting = (before.seen > 0) & policies.is_digest[slots] & (before.sequence > 0)
    if was_waiting.any():
        was_waiting[was_waiting] = is_waiting(before.queue[was_waiting], before.sequence[was_waiting])
        was_matching |= was_waiting  # a key does not expire while it is in a digest

    continues = np.zeros(len(order), np.bool_)
    continues[1:] = previous[event[1:]] == event[:-1]
    continues[heads] = (previous[event[heads]] < 0) & was_matching[: len(heads)]
    starts = ~(continues & has_key)
    start_count = starts.cumsum()
    start_count -= (start_count[heads] - starts[heads])[pair]  # so far, of its own pair
    is_matching, has_started, is_digest = (np.zeros(before.size, np.bool_) for _ in range(3))
    is_matching[: len(heads)] = has_key[tails] & is_last[event[tails]]
    has_started[: len(heads)] = start_count[tails] > 0
    is_digest[: len(heads)] = has_key[tails] & policies.is_digest[slots[: len(heads)]]

    # What is withdrawn from a digest has not been told, so it has begun no cooldown.
    is_cooling &= ~was_waiting | (is_matching & ~has_started)
    is_told = has_started & ~is_cooling & (is_matching | ~is_digest)
    is_digested = is_digest & is_matching & (is_told | was_waiting)
    is_news = starts & (is_told & ~is_digest)[pair] & ((start_count == 1) | ~has_cooldown[pair])
    digested = np.full(before.size, NO_OFFER)
    chosen = np.flatnonzero(is_digested)
    is_news[tails[chosen]], digested[chosen] = True, order[tails[chosen]]

    seen = np.where(before.seen >= seconds_of(now_us), before.seen, policies.seen_now(slots, now_us))
    after = before._replace(
        seen=(seen * is_matching).astype(np.uint32),
        told=np.where(is_told & has_cooldown, now_us or 1, before.told * is_cooling),
        sequence=before.sequence * (is_matching & ~has_started & ~was_waiting),
    )
    changed = np.flatnonzero(
        is_digested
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
        has_started[changed],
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


def _order_of_keys(keys: U8) -> tuple[I8, Mask]:
    """Return each event's previous one with its key or -1, and whether it is the last."""
    keyed = np.flatnonzero(keys)
    order = keyed[_stable_order(keys[keyed])]
    ordered = keys[order]
    again = np.flatnonzero(ordered[1:] == ordered[:-1])
    previous, is_last = np.full(len(keys), -1), np.ones(len(keys), np.bool_)
    previous[order[again + 1]], is_last[order[again]] = order[again], False
    return previous, is_last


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
