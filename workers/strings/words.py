"""Searches for whole words and phrases, as substrings of texts whose words have been spaced out."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.language.predicate import Predicate, ValueKind
from pubsub_cluster.language.strings.words import CLASSIFIED_MAX, class_of, phrase_needle
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.strings import words as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.search import TextSearch

NO_CLASSES: U1 = frozen(np.zeros(0, np.uint8))
_space_texts = FixedSignature(kernels.space_texts)


@cache
def character_classes() -> U1:
    """Return the class of every code point. It takes a tenth of a second, so only on demand."""
    return frozen(np.fromiter(map(class_of, range(CLASSIFIED_MAX)), np.uint8, CLASSIFIED_MAX))


class WordSearch(TextSearch):
    """A `TextSearch` for ``contains words`` predicates."""

    def __init__(self, predicates: Sequence[tuple[int, Predicate]]) -> None:
        super().__init__([(bit, _as_substring(predicate)) for bit, predicate in predicates])
        self._classes = character_classes()

    def find(self, rows: TextRows) -> tuple[I4, I4]:
        """As `TextSearch.find`."""
        out = np.empty(2 * int((rows.stop - rows.start + 1).sum()), np.uint8)
        offsets = np.empty(len(rows.start) + 1, np.int64)
        _space_texts(rows.data, rows.start, rows.stop, self._classes, out, offsets)
        return super().find(
            rows._replace(start=frozen(offsets[:-1]), stop=frozen(offsets[1:]), data=frozen(out))
        )


def warm_up_words() -> None:
    """Compile or load the kernel."""
    none = frozen(np.zeros(0, np.int64))
    _space_texts(NO_CLASSES, none, none, NO_CLASSES, np.zeros(0, np.uint8), np.zeros(1, np.int64))


def _as_substring(predicate: Predicate) -> Predicate:
    ((_, phrase),) = predicate.constants
    assert isinstance(phrase, bytes)
    needle = phrase_needle(phrase.decode()).encode()
    return predicate._replace(text_operator="contains", constants=((ValueKind.TEXT, needle),))
