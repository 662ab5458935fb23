"""Decides proximity from where phrases occur, as `language.strings.word_patterns.is_found` does.

A *pattern* is `HEAD_ITEMS` numbers, then the phrases of each term as nodes, the last one as ``~node``.
Testing it takes time in proportion to the occurrences of those phrases.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.scalars import int64, uint64
from pubsub_cluster.workers.kernels.text import trailing_zeros
from pubsub_cluster.workers.kernels.words.tokens import ADDS_DISTANCE, ALL_VERSIONS, VERSION_COUNT

HEAD_ITEMS = 3
BIT, DISTANCE, TERM_COUNT = range(HEAD_ITEMS)
IN_PYTHON = -1
"""In place of a distance: the phrases were cut short, so finding them only makes the text a candidate."""

OCCURRENCE_ITEMS = 6
FIRST, STOP, VERSIONS, EARLIER, TERMS, CHOSEN = range(OCCURRENCE_ITEMS)
"""Its tokens; the versions that have it; the one before it of the same phrase, or 0; the terms that it serves
in the pattern being tested. The last column lists that pattern's occurrences."""
ABSENT, PRESENT = 0, -1
"""In `latest`, by node, unless it has the phrase's latest occurrence."""


class Places(NamedTuple):
    """Where the phrases of patterns are in one text."""

    occurrence: I8  # [n, OCCURRENCE_ITEMS], from row 1 on, in the order of their first tokens
    is_chosen: U8  # a bit for each; all clear between two tests
    position: I4  # [tokens + 1, VERSION_COUNT]: the terms before a token that add distance
    others_before: I8  # by term


@leaf
def count_positions(stream: I8, token_count: int, position: I4) -> int:
    """Fill `Places.position`. Return the mask of the versions that differ from the one before them."""
    versions = int64(1)
    for version in range(VERSION_COUNT):
        position[0, version] = 0
    for at in range(token_count):
        versions |= stream[at] ^ stream[at] << 1
        counted = stream[at] if stream[at] & ADDS_DISTANCE else 0
        for version in range(VERSION_COUNT):
            position[at + 1, version] = position[at, version] + (counted >> version & 1)
    return versions & ALL_VERSIONS


@leaf
def has_all_terms(patterns: I4, head: int, latest: I4) -> bool:
    """Return whether the text has a phrase of each term."""
    at = head + HEAD_ITEMS
    for _ in range(patterns[head + TERM_COUNT]):
        is_found = False
        while patterns[at] >= 0:
            is_found |= latest[patterns[at]] != ABSENT
            at += 1
        if not is_found and latest[~patterns[at]] == ABSENT:
            return False
        at += 1
    return True


@leaf
def choose_occurrences(patterns: I4, head: int, latest: I4, places: Places) -> int:
    """List a pattern's occurrences in the order of the text, with their terms. Return their number."""
    occurrence, is_chosen = places.occurrence, places.is_chosen
    at, term, last = head + HEAD_ITEMS, int64(0), int64(0)
    while term < patterns[head + TERM_COUNT]:
        one = int64(latest[max(patterns[at], ~patterns[at])])
        last = max(last, one)
        while one > 0:
            bit = uint64(1) << uint64(one & 63)
            known = occurrence[one, TERMS] if is_chosen[one >> 6] & bit else 0
            occurrence[one, TERMS] = known | int64(1) << term
            is_chosen[one >> 6] |= bit
            one = occurrence[one, EARLIER]
        term, at = term + int(patterns[at] < 0), at + 1
    count = int64(0)
    for block in range((last >> 6) + 1):
        while is_chosen[block]:
            occurrence[count, CHOSEN] = 64 * block + trailing_zeros(is_chosen[block])
            is_chosen[block] &= is_chosen[block] - uint64(1)
            count += 1
    return count


@leaf
def are_near(patterns: I4, head: int, places: Places, count: int, version: int) -> bool:
    """Return whether the `count` chosen occurrences have all terms within the distance, in one version."""
    occurrence, _, position, others_before = places
    distance, term_count = int64(patterns[head + DISTANCE]), patterns[head + TERM_COUNT]
    for term in range(term_count):
        others_before[term] = -distance - 1
    other_count, covered = int64(0), int64(0)
    for at in range(count):
        one = occurrence[at, CHOSEN]
        if occurrence[one, VERSIONS] >> version & 1:
            other_count += max(position[occurrence[one, FIRST], version] - covered, 0)
            covered, least = max(covered, int64(position[occurrence[one, STOP], version])), other_count
            for term in range(term_count):
                others_before[term] = (
                    other_count if occurrence[one, TERMS] >> term & 1 else others_before[term]
                )
                least = min(least, others_before[term])
            if other_count - least <= distance:
                return True
    return False
