"""Tests one predicate on words at a time, for rules so new that no plan has them."""

from collections.abc import Sequence
from functools import cached_property
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.encoded import EncodedTest, compile_encoded
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.strings.word_patterns import word_pattern_of
from pubsub_cluster.language.values import fold
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.words.plan import needles_in, plan_words
from pubsub_cluster.workers.strings.words.search import WordSearch
from pubsub_cluster.workers.strings.words.table import WORD_TABLE, Texts

KERNEL_BYTES_MIN, PLAIN_KERNEL_BYTES_MIN = 64, 512
"""Python reads a shorter text in the time that calling the kernels takes."""
SEARCH_BYTES_MIN = 512
"""A shorter text is not worth building a search for."""

_ZERO = frozen(np.zeros(1, np.int32))


class TextTerms(dict[tuple[Reading, bool, int, int], tuple[str, set[str]]]):
    """The terms of some texts, with spaces around them and as a set, by reading, folding, start and stop.

    Each of `questions` ends with a text's start and stop. `known` is as for `WordTable.numbered`.
    """

    def __init__(self, data: U1, questions: Sequence[Sequence[int]], known: dict[Any, Any]) -> None:
        self.data, self._questions, self._known = data, questions, known

    @cached_property
    def _spans(self) -> tuple[dict[tuple[int, int], int], Texts, int]:
        # In the order of the batch, they are mostly the texts that the layout has numbered.
        spans = sorted({(one[-2], one[-1]) for one in self._questions})
        start, stop = (frozen(np.array(column, np.int64)) for column in zip(*spans, strict=True))
        size_bytes = sum([last - first for first, last in spans])
        return {span: row for row, span in enumerate(spans)}, (start, stop, self.data), size_bytes

    def rows(self, start: int, stop: int) -> TextRows:
        """Return one text."""
        bounds = frozen(np.array([start, stop], np.int64))
        return TextRows(_ZERO, _ZERO, bounds[:1], bounds[1:], self.data)

    def __missing__(self, key: tuple[Reading, bool, int, int]) -> tuple[str, set[str]]:
        reading, is_folded, start, stop = key
        if stop - start < (KERNEL_BYTES_MIN if reading.joins else PLAIN_KERNEL_BYTES_MIN):
            terms = reading.text(str(self.data.data[start:stop], "utf-8"))
        else:
            row_of, texts, size_bytes = self._spans
            with WORD_TABLE.lock:
                offsets, numbers, _ = WORD_TABLE.numbered(texts, size_bytes, reading, self._known)
                row = row_of[start, stop]
                terms = WORD_TABLE.terms(numbers[offsets.item(row) : offsets.item(row + 1)], reading)
        terms = fold(terms) if is_folded else terms
        found = self[key] = terms, set(terms.split(" "))
        return found


class WordTest:
    """Looks for a predicate's needles among a text's terms, and at positions only if all are there."""

    def __init__(self, predicate: Predicate) -> None:
        self._predicate, self._reading = predicate, reading_of(predicate)
        spellings, _, self._is_folded = word_pattern_of(predicate)
        self._terms = [list(map(needles_in, term)) for term in spellings]
        self._is_one_term = len(spellings) == 1 and all(len(phrase) == 1 for phrase in self._terms[0])
        firsts = [phrase[0] for phrase in self._terms[0]]
        self._firsts = [one[1:-1] for one in firsts] if all(map(_is_word, firsts)) else None

    def surely_fails(self, texts: TextTerms, start: int, stop: int) -> bool:
        """Return whether a text has been read and lacks the first word, as most do."""
        read = texts.get((self._reading, self._is_folded, start, stop))
        return read is not None and self._firsts is not None and read[1].isdisjoint(self._firsts)

    def holds(self, texts: TextTerms, start: int, stop: int) -> bool:
        """Return whether one of the texts satisfies the predicate."""
        spaced, terms = texts[self._reading, self._is_folded, start, stop]

        def has(needle: str) -> bool:
            return needle[1:-1] in terms if _is_word(needle) else needle in spaced

        has_all = all(any(all(map(has, phrase)) for phrase in term) for term in self._terms)
        if self._is_one_term or not has_all:
            return has_all
        if stop - start < SEARCH_BYTES_MIN:
            return self._in_python(texts.data[start:stop].tobytes())
        return 0 in self._search.search(texts.rows(start, stop), None, None)[1]

    @cached_property
    def _in_python(self) -> EncodedTest:
        return compile_encoded(self._predicate)

    @cached_property
    def _search(self) -> WordSearch:
        return WordSearch(plan_words([(0, self._predicate)]), [self._predicate].__getitem__)


def _is_word(needle: str) -> bool:
    return needle[0] == needle[-1] == " "
