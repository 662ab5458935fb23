"""Finds the places of words, phrases, prefixes and proximity. `word_patterns.is_found` defines a match."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from typing import TypeAlias

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.expression import Atom, Operator
from pubsub_cluster.language.places.offsets import Span
from pubsub_cluster.language.places.text import Text, Words
from pubsub_cluster.language.strings.match import STEP_S
from pubsub_cluster.language.strings.reading import BEFORE_STEM, reading_for
from pubsub_cluster.language.strings.word_patterns import (
    SKIP,
    UNCOUNTED,
    WordPattern,
    literals_in,
    word_pattern,
)
from pubsub_cluster.language.values import fold

_Occurrence: TypeAlias = tuple[int, int, int]
"""The offsets of the spaces around it in a version, and the number of its term."""
_STEP = "finding words"


def word_finder(atom: Atom) -> Callable[[Text], Iterable[Span]]:
    """Return the finder of a word predicate. It finds something exactly if the predicate holds."""
    written = str(atom.value)
    reading = reading_for(atom.operator.value, written, atom.ignore_accents, atom.stemmed)
    if atom.operator is Operator.WORD_PATTERN:
        pattern = word_pattern(written, atom.ignore_case or atom.stemmed is not None, reading)
    else:
        phrases = [fold(one) if atom.ignore_case else one for one in reading.phrases(written)]
        pattern = WordPattern([phrases], 0, atom.ignore_case)
    is_folded, tokens = pattern.is_folded, " ".join(pattern.terms[0]).split()
    if len(pattern.terms) == len(tokens) == 1 and SKIP not in (token := tokens[0]):
        return lambda text: text.words(reading, is_folded).by_token.get(token, ())
    return lambda text: _spans(pattern, text.words(reading, is_folded))


def _spans(pattern: WordPattern, words: Words) -> Iterator[Span]:
    for version, offsets in words.versions:
        each = [_occurrences(one, idx, version) for idx, term in enumerate(pattern.terms) for one in term]
        found = _near(merge(*each), pattern, version) if len(pattern.terms) > 1 else merge(*each)
        for start, stop, _ in found:
            first, last = bisect_right(offsets, start) - 1, bisect_right(offsets, stop - 1) - 1
            yield words.spans[first][0], words.spans[last][1]


def _occurrences(spelling: str, term_idx: int, version: str) -> Iterator[_Occurrence]:
    check_deadline(_STEP)
    at = -1
    if SKIP not in spelling:
        while (at := version.find(spelling, at + 1)) >= 0:
            check_deadline(_STEP)
            yield at, at + len(spelling) - 1, term_idx
    elif literals_in(spelling)[0] in version:
        check_deadline(_STEP, STEP_S * len(spelling) * len(version))
        source = re.escape(spelling).replace(SKIP + BEFORE_STEM, f"[^ {BEFORE_STEM}]*+{BEFORE_STEM}")
        search = re.compile(source.replace(SKIP, "[^ ]*+")).search
        while found := search(version, at + 1):
            check_deadline(_STEP)
            at = found.start()
            yield at, found.end() - 1, term_idx


def _near(occurrences: Iterable[_Occurrence], pattern: WordPattern, version: str) -> Iterator[_Occurrence]:
    """Yield the occurrences that have all other terms within the distance."""
    latest: dict[int, int] = {}  # by term: the number of other words before its latest occurrence
    waiting: deque[tuple[int, _Occurrence]] = deque()
    other_count = covered = 0
    for occurrence in occurrences:
        start, stop, term_idx = occurrence
        other_count += sum(word[0] not in UNCOUNTED for word in version[covered:start].split())
        latest[term_idx], covered = other_count, max(covered, stop)
        waiting.append((other_count, occurrence))
        while other_count - waiting[0][0] > pattern.distance:
            waiting.popleft()
        if len(latest) == len(pattern.terms) and other_count - min(latest.values()) <= pattern.distance:
            yield from (one for _, one in waiting)
            waiting.clear()
