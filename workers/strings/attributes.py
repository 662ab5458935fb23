"""What the searches for substrings and for words share: the texts of their attributes, and their output."""

from abc import ABC, abstractmethod
from collections.abc import Container, Iterator
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.parsing.names import Trie
from pubsub_cluster.workers.kernels.strings.bits import NO_GROUP, TextRows, select_texts
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings import hits
from pubsub_cluster.workers.strings.sources import Selection

NO_BITS: tuple[I4, I4] = frozen(np.zeros(0, np.int32)), frozen(np.zeros(0, np.int32))
CANDIDATE_STEPS = 10
ROWS_KEPT = 64
_PAIRS_MIN = 4_096
_select_texts = FixedSignature(select_texts)


class _RowBuffers:
    """Room for the `TextRows` columns of one search."""

    def __init__(self, size: int) -> None:
        self.columns = tuple(np.empty(size, dtype) for dtype in ("i4", "i4", "i8", "i8"))
        self._views: dict[int, list[Any]] = {}

    def rows(self, count: int, data: U1) -> TextRows:
        """Return the first rows. Views are kept, because making them takes longer than searching a text."""
        views = self._views.get(count)
        if views is None:
            views = self._views[count] = [frozen(column[:count]) for column in self.columns]
        return TextRows._make((*views, data))


class Search(ABC):
    """Searches texts for many predicates at once.

    Attributes
    ----------
    names : list of str
        Attributes that some predicate names.
    looks_at_all : bool
        Some predicate is on any attribute.
    """

    def __init__(self, names: list[str], looks_at_all: bool) -> None:
        self.names, self.looks_at_all = names, looks_at_all
        self._group_of = {name: number for number, name in enumerate(names)}
        self._any_group = len(names) if looks_at_all else NO_GROUP
        self._use_out(np.empty(_PAIRS_MIN, np.int32), np.empty(_PAIRS_MIN, np.int32))
        self._buffers = _RowBuffers(ROWS_KEPT)
        self._trie: Trie | None = None
        self._group_by_number: I4 = np.zeros(0, np.int32)
        self._is_one_text = False  # its hits are bounded by the predicates

    @property
    def wanted_names(self) -> Container[str] | None:
        """The attributes to look at; None: all."""
        return None if self.looks_at_all else self._group_of

    def group_of(self, name: str) -> int:
        """Return the group of an attribute, -1 if no predicate names it."""
        return self._group_of.get(name, NO_GROUP)

    @abstractmethod
    def spent(self) -> Spent:
        """Return the tests run so far, and their time by bit."""

    @abstractmethod
    def search(self, rows: TextRows, selection: Selection | None, batch: EventBatch | None) -> tuple[I4, I4]:
        """As `find`, but valid until the next call. With `batch`, the texts are of its scanned rows."""

    def find(self, rows: TextRows, selection: Selection | None = None) -> tuple[I4, I4]:
        """Return read-only (event int32[], bit int32[]) for every bit that a selected text sets.

        Repeats are possible, and negative bits, which mean nothing. May raise `TooManyHits` if
        the texts are of several events.
        """
        try:
            event, bit = self.search(rows, selection, None)
        except hits.TooManyHits:
            return self._find_in_parts(rows, selection)
        return frozen(event.copy()), frozen(bit.copy())

    def find_flat(self, batch: EventBatch, flat: FlatBatch, selection: Selection | None) -> tuple[I4, I4]:
        """As `find`, for the texts of scanned rows; valid until the next call."""
        names = batch.names
        if names.trie is not self._trie:
            self._group_by_number = names.positions_of(self.names)
            self._trie = names.trie
        group_of, buffers = self._group_by_number, self._buffers
        wants_all = self.looks_at_all and (selection is None or selection.needs_any_attribute)
        count = _select_texts.call(flat[1:8], group_of, wants_all, buffers.columns)
        if count > ROWS_KEPT:
            buffers = _RowBuffers(count)
            _select_texts.call(flat[1:8], group_of, wants_all, buffers.columns)
        try:
            return self.search(buffers.rows(count, flat.data), selection, batch) if count else NO_BITS
        except hits.TooManyHits:
            return self._find_in_parts(buffers.rows(count, flat.data), selection)

    def _find_in_parts(self, rows: TextRows, selection: Selection | None) -> tuple[I4, I4]:
        if rows.event[0] != rows.event[-1]:
            raise hits.TooManyHits
        return hits.joined(hits.gathered(self._parts(rows, selection), 1))

    def _parts(self, rows: TextRows, selection: Selection | None) -> Iterator[tuple[I4, I4]]:
        """Yield the hits of as many texts at a time as fit."""
        first, step = 0, len(rows.event) // 2 or 1
        while first < len(rows.event):
            part = TextRows._make((*(column[first : first + step] for column in rows[:4]), rows.data))
            self._is_one_text = step == 1
            try:
                event, bit = self.search(part, selection, None)
            except hits.TooManyHits:
                step //= 2
                continue
            finally:
                self._is_one_text = False
            yield frozen(event.copy()), frozen(bit.copy())
            first += step

    def _any_group_for(self, selection: Selection | None) -> int:
        return self._any_group if selection is None or selection.needs_any_attribute else NO_GROUP

    def _use_out(self, event: I4, bit: I4) -> None:
        self._out, self._found = (event, bit), (frozen(event), frozen(bit))

    def _check_hits(self, count: int) -> None:
        if count > hits.HITS_MAX and not self._is_one_text:
            raise hits.TooManyHits

    def _grow_out(self, count: int, more: int) -> None:
        """Enlarge the output, which has `count` pairs."""
        self._check_hits(count)
        extra = np.empty(len(self._out[0]) + more, np.int32)
        self._use_out(np.concatenate((self._out[0], extra)), np.concatenate((self._out[1], extra)))
