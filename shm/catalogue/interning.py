"""Remembers which predicates a catalogue holds, so that equal ones are stored once.

A predicate takes about 350 bytes in Python, and rules bring millions that no other rule has: the box and the
constants of a circle, or a list. So not all are remembered for good. A second copy of a range, a list or a
check's constants only takes space. Equalities, texts and the shapes of checks must be unique, because the
index finds rules by them and handles each one in Python.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.checks.storage import CONSTANTS
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.catalogue.store import CatalogueColumns

SHARDS = 17
"""Dictionaries of predicates, by hash. Resizing one of a million entries would hold up a change."""
FIRST_KEPT = 32_768
"""The first predicates are all remembered for good. Those that many rules share tend to come early."""
RECENT_MAX = 16_384

_RANGE, _TEXT, _LISTS = PredicateKind.RANGE, ValueKind.TEXT, (PredicateKind.SET, PredicateKind.EXCEPT)
_OF_RANGES = "", CONSTANTS


class PredicateNumbers:
    """The positive literal, ``2 * number``, of the predicates that are remembered.

    Attributes
    ----------
    listed : list of Predicate or None
        By number; None unless it is remembered for good.
    """

    def __init__(self) -> None:
        self.listed: list[Predicate | None] = []
        self._shards: list[dict[Predicate, int]] = [{} for _ in range(SHARDS)]
        self._recent: dict[Predicate, int] = {}
        self._older: dict[Predicate, int] = {}

    def literals(self, predicates: Iterable[Predicate], count: int, new: list[Predicate]) -> list[int]:
        """Return the literal of each predicate. Unknown ones go to `new`, which follows `count` others."""
        shards, fresh, found = self._shards, 2 * (count + len(new)), []
        for predicate in predicates:
            shard = shards[hash(predicate) % SHARDS]
            if fresh < 2 * FIRST_KEPT or not _may_repeat(predicate):
                literal = shard.setdefault(predicate, fresh)
            elif (literal := shard.get(predicate, -1)) < 0:
                literal = self._recent.setdefault(predicate, self._older.get(predicate, fresh))
            if literal == fresh:
                new.append(predicate)
                fresh += 2
            found.append(literal)
        if len(self._recent) >= RECENT_MAX:
            self._older, self._recent = self._recent, {}
        return found

    def confirm(self, new: Sequence[Predicate]) -> None:
        """Note that the new predicates of `literals` have been stored."""
        numbered = enumerate(new, len(self.listed))
        self.listed += [None if at >= FIRST_KEPT and _may_repeat(one) else one for at, one in numbered]

    def forget(self, new: Iterable[Predicate]) -> None:
        """Undo `literals`."""
        for predicate in new:
            for known in (self._shards[hash(predicate) % SHARDS], self._recent, self._older):
                known.pop(predicate, None)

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


def kept_for_good(columns: CatalogueColumns, count: int) -> I8:
    """Return the numbers below `count` of at least all predicates that must be remembered."""
    kind, operator = columns.predicate_kind[:count], columns.predicate_operator[:count]
    is_interval = columns.predicate_lo_whole[:count] != columns.predicate_hi_whole[:count]
    is_interval |= columns.predicate_lo_part[:count] != columns.predicate_hi_part[:count]
    is_interval &= (kind == _RANGE) & (columns.predicate_value_kind[:count] != _TEXT)
    may_repeat = np.isin(kind, _LISTS) | is_interval & np.isin(
        operator, list(map(TEXT_OPERATOR_NAMES.index, _OF_RANGES))
    )
    may_repeat[:FIRST_KEPT] = False
    return np.flatnonzero(~may_repeat)


def _may_repeat(predicate: Predicate) -> bool:
    if predicate[0] is not _RANGE:
        return predicate[0] in _LISTS
    return (
        predicate.lo != predicate.hi
        and predicate.value_kind is not _TEXT
        and predicate.text_operator in _OF_RANGES
    )
