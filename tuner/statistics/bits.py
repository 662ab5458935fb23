"""Estimates how often string predicates hold, from sampled strings.

A predicate is assumed to hold if one of its needles occurs (`language.strings.needles`), which is exact for
most and an upper bound for the rest. With many predicates, fewer strings are searched to bound the work.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cache

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.strings.needles import TEXT_START, TEXT_STOP, needles_of
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.values import fold
from pubsub_cluster.tuner.statistics.selectivity import EventStatistics

UNKNOWN_PROBABILITY = 0.1
"""Prior probability of a bit, with the weight of one event."""

SEARCHED_BYTES_MAX = 1 << 26
"""Bytes searched on behalf of one attribute, all predicates together."""

_BYTES_PER_SEARCH = 64
"""What beginning a search costs, in bytes."""


def bit_probabilities(predicates: Sequence[Predicate], events: EventStatistics) -> F8:
    """Return the probability per event that each bit is set.

    Parameters
    ----------
    predicates : sequence of Predicate
        Kinds TEXT and COMPARE.
    events : EventStatistics
        May be empty.
    """
    found = np.full(len(predicates), UNKNOWN_PROBABILITY)
    groups: dict[str | None, list[int]] = {}
    for bit, predicate in enumerate(predicates):
        if predicate.kind is PredicateKind.TEXT:
            groups.setdefault(predicate.attribute, []).append(bit)
    for name, bits in groups.items():
        known = events.texts(name)
        times, share = _frequent(known.times, SEARCHED_BYTES_MAX // len(bits))
        hits = _hits([predicates[bit] for bit in bits], times) / share
        estimate = (hits + UNKNOWN_PROBABILITY) / (known.event_count + 1.0)
        found[bits] = np.minimum(estimate, 1.0)
    return found


def _frequent(times: Counter[bytes], size_bytes_max: int) -> tuple[Counter[bytes], float]:
    """Return the most frequent texts as far as the bound allows, and their share of all."""
    total, kept, size_bytes = times.total(), Counter[bytes](), 0
    for text, count in times.most_common():
        size_bytes += len(text) + _BYTES_PER_SEARCH
        if kept and size_bytes > size_bytes_max:
            break
        kept[text] = count
    return kept, kept.total() / total if total else 1.0


def _hits(predicates: Iterable[Predicate], times: Counter[bytes]) -> F8:
    """Return how many of the texts have a needle, each text as often as it occurs."""

    @cache
    def searched(reading: Reading, is_folded: bool) -> list[tuple[bytes, int]]:
        texts = (reading.text(text.decode()) for text in times)
        anchored = (TEXT_START + (fold(text) if is_folded else text).encode() + TEXT_STOP for text in texts)
        return list(zip(anchored, times.values(), strict=True))

    total = times.total()
    hits = []
    for predicate in predicates:
        wanted, is_folded, _ = needles_of(predicate)
        texts = searched(reading_of(predicate), is_folded)
        if not wanted:
            hits.append(total)
        elif len(wanted) == 1:
            one = wanted[0]
            hits.append(sum([count for text, count in texts if one in text]))
        else:
            hits.append(sum([count for text, count in texts if any(needle in text for needle in wanted)]))
    return np.array(hits, np.float64)
