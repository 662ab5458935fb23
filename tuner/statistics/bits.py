"""Estimates how often string predicates and comparisons of two attributes hold, and what testing them costs.

A string predicate is assumed to hold if its needles occur (`language.strings.needles`), which is exact for
most and an upper bound for patterns. How often a needle occurs is guessed from the predicates themselves, and
corrected by the sampled strings.
"""

import math
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.strings.needles import (
    TEXT_START,
    TEXT_STOP,
    WORD_BOUNDARY,
    Needles,
    chances_by_rules,
    needles_of,
    with_inner_boundaries,
)
from pubsub_cluster.language.strings.reading import AS_WRITTEN, Reading, reading_of
from pubsub_cluster.language.strings.regex_tokens import is_ascii_only
from pubsub_cluster.language.values import fold
from pubsub_cluster.tuner.statistics.needles import count_needles
from pubsub_cluster.tuner.statistics.selectivity import EventStatistics

UNKNOWN_PROBABILITY = 0.1
"""Of a comparison of two attributes, and of a predicate about which nothing else is known."""

SAMPLE_BYTES_MAX = 1 << 18
"""Of one attribute."""
USUAL_TEXT_BYTES = 100
NEW_TEXTS_MIN = 0.05
"""The least share of strings that is expected to miss the workers' cache."""

# Nanoseconds. Only their ratios matter, so they are not calibrated.
OUTPUT_NS, KERNEL_TEST_NS, KERNEL_BYTE_NS = 3.0, 25.0, 0.5
REGEX_TEST_NS, PYTHON_TEST_NS, REWRITE_BYTE_NS = 200.0, 2_000.0, 50.0
WORDS_BYTE_NS, PROXIMITY_BYTE_NS = 150.0, 0.02


class BitEstimates(NamedTuple):
    """Estimates for predicates of the kinds TEXT and COMPARE.

    Attributes
    ----------
    probability : float64[B]
        That an event satisfies the predicate.
    is_tested : bool[B]
        It needs a test of its own: the search for needles does not decide it.
    trigger : int32[B]
        The rarest choice of its needles; -1 unless there are several.
    first_ns : float64[B]
        What a tested predicate costs per event if it is evaluated before the index.
    last_ns : float64[B]
        What evaluating the predicate for a candidate costs.
    """

    probability: F8
    is_tested: npt.NDArray[np.bool_]
    trigger: I4
    first_ns: F8
    last_ns: F8

    def picked(self, at: npt.NDArray[np.intp]) -> BitEstimates:
        """Return the estimates of some of the predicates."""
        return BitEstimates._make(column[at] for column in self)


class _Texts(NamedTuple):
    """The sampled strings of one attribute."""

    times: Counter[bytes]
    event_count: float  # that they stand for
    size_bytes: float
    new_share: float


def estimate_bits(predicates: Sequence[Predicate], events: EventStatistics) -> BitEstimates:
    """Return the estimates of predicates of the kinds TEXT and COMPARE; `events` may be empty."""
    groups: dict[str | None, dict[tuple[Reading, bool], dict[int, Needles]]] = {}
    compared = []
    for bit, predicate in enumerate(predicates):
        if predicate.kind is PredicateKind.TEXT:
            needles = needles_of(predicate, with_boundaries=True)
            search = reading_of(predicate), needles.is_folded
            for name in (predicate.attribute, *predicate.also_in):
                groups.setdefault(name, {}).setdefault(search, {})[bit] = needles
        else:
            compared.append(bit)
    found = np.zeros((len(predicates), len(BitEstimates._fields)))
    found[compared] = UNKNOWN_PROBABILITY, True, -1, KERNEL_TEST_NS, KERNEL_TEST_NS
    chance, is_tested, trigger, first_ns, last_ns = found.T
    for name, searches in groups.items():
        texts = _texts_of(events, name)
        for (reading, is_folded), members in searches.items():
            chances = _chances(list(members.values()), texts, reading, is_folded)
            own = _estimates(predicates, members, chances, texts, reading).T
            bits = np.fromiter(members, np.int64)
            # Chances and costs add up over a predicate's attributes.
            chance[bits] = np.minimum(chance[bits] + own[0], 1.0)
            is_tested[bits], trigger[bits] = own[1], own[2]
            first_ns[bits] += own[3]
            last_ns[bits] += own[4]
    return BitEstimates(chance, is_tested != 0, trigger.astype(np.int32), first_ns, last_ns)


def _estimates(
    predicates: Sequence[Predicate],
    members: dict[int, Needles],
    chances: dict[bytes, float],
    texts: _Texts,
    reading: Reading,
) -> F8:
    """Return the `_estimate` of each member. Those that one needle decides differ only in its chance."""
    found: list[float] = []
    shared: tuple[float, ...] = ()
    for bit, needles in members.items():
        match needles.choices:
            case ((needle,),) if needles.is_decided:
                shared = shared or _estimate(predicates[bit], needles, chances, texts, reading)[1:]
                found += min(chances[needle], 1.0), *shared
            case _:
                found += _estimate(predicates[bit], needles, chances, texts, reading)
    return np.array(found, np.float64).reshape(len(members), -1)


def _texts_of(events: EventStatistics, name: str | None) -> _Texts:
    """Return the most frequent strings, as far as the bound allows."""
    known = events.texts(name)
    total, kept, size_bytes = known.times.total(), Counter[bytes](), 0
    if not total:
        return _Texts(kept, known.event_count, USUAL_TEXT_BYTES, 1.0)
    for text, count in known.times.most_common():
        if size_bytes > SAMPLE_BYTES_MAX:
            break
        kept[text], size_bytes = count, size_bytes + len(text) + 2
    new_share = max(len(known.times) / total, NEW_TEXTS_MIN)
    return _Texts(kept, known.event_count * kept.total() / total, size_bytes / len(kept), new_share)


def _chances(members: list[Needles], texts: _Texts, reading: Reading, is_folded: bool) -> dict[bytes, float]:
    """Return the probability that an event has each needle, smoothed as that of labels is."""
    guesses = chances_by_rules(members)
    if not texts.event_count:
        return guesses
    rewritten = (reading.text(text.decode()) for text in texts.times)
    anchored = (TEXT_START + (fold(text) if is_folded else text).encode() + TEXT_STOP for text in rewritten)
    spelt = with_inner_boundaries if WORD_BOUNDARY in b"".join(guesses) else bytes
    hits = count_needles(
        list(map(spelt, guesses)), list(zip(map(spelt, anchored), texts.times.values(), strict=True))
    )
    weight = math.sqrt(texts.event_count)
    # The sample shows whether a needle is common. The guess only has to rank the rare ones.
    prior = np.minimum(np.fromiter(guesses.values(), np.float64), UNKNOWN_PROBABILITY)
    chances = (hits + weight * prior) / (texts.event_count + weight)
    return dict(zip(guesses, chances.tolist(), strict=True))


def _estimate(
    predicate: Predicate, needles: Needles, chances: dict[bytes, float], texts: _Texts, reading: Reading
) -> tuple[float, bool, int, float, float]:
    """Return the fields of `BitEstimates` for one string predicate."""
    found = [min(sum([chances[needle] for needle in choice]), 1.0) for choice in needles.choices]
    rarest, all_found = min(found, default=1.0), math.prod(found)
    kernel_ns = KERNEL_TEST_NS + KERNEL_BYTE_NS * texts.size_bytes
    operator, python_ns = predicate.text_operator, PYTHON_TEST_NS + KERNEL_BYTE_NS * texts.size_bytes
    test_ns = REGEX_TEST_NS + KERNEL_BYTE_NS * texts.size_bytes if _is_kernel_regex(predicate) else python_ns
    if reading != AS_WRITTEN:
        last_ns = python_ns + (WORDS_BYTE_NS if reading.by_words else REWRITE_BYTE_NS) * texts.size_bytes
    elif operator == "like" or (needles.is_decided and len(needles.needles) <= 1):
        last_ns = kernel_ns
    else:
        last_ns = kernel_ns + all_found * test_ns
    if operator == "in_network":
        return UNKNOWN_PROBABILITY, False, -1, 0.0, last_ns
    if needles.is_decided:
        return rarest, False, -1, 0.0, last_ns
    confirm_ns = (
        KERNEL_TEST_NS + PROXIMITY_BYTE_NS * texts.size_bytes if operator == "matches words" else test_ns
    )
    search_ns = (
        rarest * kernel_ns if operator == "like" else rarest * KERNEL_TEST_NS / 2 + all_found * confirm_ns
    )
    # Needles of one pattern tend to occur together. A pattern without any often fails too.
    probability = math.sqrt(rarest * all_found) / 2
    first_ns = texts.new_share * search_ns + probability * OUTPUT_NS
    return probability, True, found.index(rarest) if len(found) > 1 else -1, first_ns, last_ns


def _is_kernel_regex(predicate: Predicate) -> bool:
    """Guess whether the kernel tests a predicate as a regular expression; compiling it takes too long."""
    pattern = predicate.constants[0][1] if predicate.text_operator == "matches" else None
    return isinstance(pattern, bytes) and is_ascii_only(pattern.decode())
