"""Tests one predicate on words at a time, for rules so new that no plan has them."""

from __future__ import annotations

from functools import cached_property

import numpy as np

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.encoded import EncodedTest, compile_encoded
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.values import fold
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.words.plan import needles_in, pattern_of, plan_words
from pubsub_cluster.workers.words.search import WordSearch
from pubsub_cluster.workers.words.table import WORD_TABLE

KERNEL_BYTES_MIN = 64
"""Python reads a shorter text in the time that calling the kernels takes."""
SEARCH_BYTES_MIN = 512
"""A shorter text is not worth building a search for."""

_ZERO = frozen(np.zeros(1, np.int32))


class TextTerms(dict[tuple[Reading, bool, int, int], str]):
    """The terms of the texts in some data, by reading, folding, start and stop."""

    def __init__(self, data: U1) -> None:
        self.data = data

    def rows(self, start: int, stop: int) -> TextRows:
        """Return one text."""
        bounds = frozen(np.array([start, stop], np.int64))
        return TextRows(_ZERO, _ZERO, bounds[:1], bounds[1:], self.data)

    def __missing__(self, key: tuple[Reading, bool, int, int]) -> str:
        reading, is_folded, start, stop = key
        if stop - start < KERNEL_BYTES_MIN:
            terms = reading.text(str(self.data.data[start:stop], "utf-8"))
        else:
            with WORD_TABLE.lock:
                words = WORD_TABLE.numbered(self.rows(start, stop)[2:], stop - start, reading, {})
                terms = WORD_TABLE.terms(words.numbers, reading)
        terms = self[key] = fold(terms) if is_folded else terms
        return terms


class WordTest:
    """Looks for a predicate's needles among a text's terms, and at positions only if all are there."""

    def __init__(self, predicate: Predicate) -> None:
        self._predicate, self._reading = predicate, reading_of(predicate)
        spellings, _, self._is_folded = pattern_of(predicate)
        self._terms = [list(map(needles_in, term)) for term in spellings]
        is_word = len(spellings) == 1 and all(len(phrase) == 1 for phrase in self._terms[0])
        self._words = [needle for (needle,) in self._terms[0]] if is_word else None

    def holds(self, texts: TextTerms, start: int, stop: int) -> bool:
        """Return whether one of the texts satisfies the predicate."""
        has = texts[self._reading, self._is_folded, start, stop].__contains__
        if self._words is not None:
            return any(map(has, self._words))
        if not all(any(all(map(has, phrase)) for phrase in term) for term in self._terms):
            return False
        if stop - start < SEARCH_BYTES_MIN:
            return self._in_python(texts.data[start:stop].tobytes())
        return 0 in self._search.search(texts.rows(start, stop), None, None)[1]

    @cached_property
    def _in_python(self) -> EncodedTest:
        return compile_encoded(self._predicate)

    @cached_property
    def _search(self) -> WordSearch:
        return WordSearch(plan_words([(0, self._predicate)]), [self._predicate].__getitem__)
