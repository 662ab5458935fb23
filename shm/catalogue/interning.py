"""Remembers which predicates a catalogue holds, so that equal ones are stored once.

A predicate takes about 350 bytes in Python, and rules bring millions that no other rule has: thresholds, or
circles' constants. So not all are remembered for good. A second copy of a range, or of a check's few
numbers, only takes a little space. Equalities, texts and the shapes of checks must be unique, because the
index finds rules by them and handles each one in Python. Copies of lists could fill the catalogue.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import copy

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.checks.storage import CONSTANTS
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.catalogue.store import CatalogueColumns, CatalogueCounts, used_columns

SHARDS = 17
"""Dictionaries of predicates, by hash. Resizing one of a million entries would hold up a change."""
FIRST_KEPT = 32_768
"""The first predicates are all remembered for good. Those that many rules share tend to come early."""
RECENT_MAX = 16_384
CONSTANTS_MAX = 4
ROOM_SHARE = 16
"""None is forgotten beyond this share of the room for predicates, so that copies cannot fill it."""

_RANGE, _TEXT = PredicateKind.RANGE, ValueKind.TEXT
_OF_RANGES = "", CONSTANTS


class PredicateNumbers:
    """The positive literal, ``2 * number``, of the predicates that are remembered.

    Attributes
    ----------
    capacity : int
        The catalogue's room for predicates.
    listed : list of Predicate or None
        By number; None unless it is remembered for good.
    """

    def __init__(self, capacity: int = 0) -> None:
        self.capacity = capacity
        self.listed: list[Predicate | None] = []
        self._unconfirmed: list[Predicate | None] = []  # what `listed` gets next
        self._shards: list[dict[Predicate, int]] = [{} for _ in range(SHARDS)]
        self._recent: dict[Predicate, int] = {}
        self._older: dict[Predicate, int] = {}

    def literals(self, predicates: Iterable[Predicate], count: int, new: list[Predicate]) -> list[int]:
        """Return the literal of each predicate. Unknown ones go to `new`, which follows `count` others."""
        shards, fresh, found = self._shards, 2 * (count + len(new)), []
        first, stop = 2 * FIRST_KEPT, 2 * (self.capacity // ROOM_SHARE)
        for predicate in predicates:
            shard = shards[hash(predicate) % SHARDS]
            if (literal := shard.get(predicate, -1)) < 0:
                if is_passing := first <= fresh < stop and _may_repeat(predicate):
                    literal = self._recent.setdefault(predicate, self._older.get(predicate, fresh))
                else:
                    literal = shard[predicate] = fresh
                if literal == fresh:
                    new.append(predicate)
                    self._unconfirmed.append(None if is_passing else predicate)
                    fresh += 2
            found.append(literal)
        if len(self._recent) >= RECENT_MAX:
            self._older, self._recent = self._recent, {}
        return found

    def confirm(self) -> None:
        """Note that the new predicates of `literals` have been stored."""
        self.listed += self._unconfirmed
        self._unconfirmed.clear()

    def forget(self, new: Iterable[Predicate]) -> None:
        """Undo `literals`."""
        self._unconfirmed.clear()
        for predicate in new:
            for known in (self._shards[hash(predicate) % SHARDS], self._recent, self._older):
                known.pop(predicate, None)

    def before(self, count: int) -> PredicateNumbers:
        """Return the successor that knows only the first `count` predicates.

        It is another object, because vocabularies and forms cache literals by the object that gave them.
        """
        self.forget(filter(None, self.listed[count:]))
        del self.listed[count:]
        self._recent, self._older = {}, {}
        return copy(self)

    def know(self, predicates: Iterable[Predicate | None]) -> None:
        """Remember for good the next predicates that are stored already; None skips one."""
        first = len(self.listed)
        self.listed += predicates
        for number, predicate in enumerate(self.listed[first:], first):
            if predicate is not None:
                self._shards[hash(predicate) % SHARDS][predicate] = 2 * number

    def pools(self) -> list[object]:
        """Return the dictionaries and the list, for freeing them in slices."""
        return [*self._shards, self._recent, self._older, self.listed]


def kept_for_good(columns: CatalogueColumns, counts: CatalogueCounts) -> I8:
    """Return the numbers of at least all predicates that must be remembered."""
    used = CatalogueColumns(**used_columns(columns, counts))
    may_repeat = used.predicate_lo_whole != used.predicate_hi_whole
    may_repeat |= used.predicate_lo_part != used.predicate_hi_part
    may_repeat &= (used.predicate_kind == _RANGE) & (used.predicate_value_kind != _TEXT)
    may_repeat &= np.isin(used.predicate_operator, list(map(TEXT_OPERATOR_NAMES.index, _OF_RANGES)))
    texts, first = np.flatnonzero(used.constant_kind == _TEXT), used.predicate_constant_start
    may_repeat &= texts.searchsorted(first) == texts.searchsorted(first + used.predicate_constant_count)
    may_repeat &= used.predicate_constant_count <= CONSTANTS_MAX
    may_repeat[:FIRST_KEPT] = may_repeat[len(columns.predicate_kind) // ROOM_SHARE :] = False
    return np.flatnonzero(~may_repeat)


def _may_repeat(predicate: Predicate) -> bool:
    return (
        predicate.kind is _RANGE
        and predicate.lo != predicate.hi
        and predicate.value_kind is not _TEXT
        and predicate.text_operator in _OF_RANGES
        and len(predicate.constants) <= CONSTANTS_MAX
        and _TEXT not in dict(predicate.constants)
    )
