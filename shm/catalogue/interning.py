"""Remembers which predicates a catalogue holds, so that equal ones are stored once.

A predicate takes about 350 bytes in Python, and rules bring millions that no other rule has: thresholds, or
circles' constants. Of those, only a hash and the number are kept, and the columns confirm a hit. After a
start or a compaction some are forgotten, since a second copy of a range, or of a check's few numbers, only
takes a little space. Equalities, texts and the shapes of checks must be unique, because the index finds
rules by them and handles each one in Python. Copies of lists could fill the catalogue.
"""

import struct
from collections import defaultdict
from collections.abc import Iterable
from copy import copy

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.checks.storage import CONSTANTS
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES, attribute_name, decode_predicate
from pubsub_cluster.shm.catalogue.store import CatalogueColumns, CatalogueCounts, CatalogueStore, used_columns

SHARDS = 17
"""Dictionaries of predicates, by hash. Resizing one of a million entries would hold up a change."""
FIRST_KEPT = 4_096
"""The first predicates are all remembered for good. Those that many rules share tend to come early."""
RECENT_MAX = 16_384
BUCKETS = 16_381
"""Of hashes and numbers. Each is searched as bytes, and none is ever rehashed."""
CONSTANTS_MAX = 4
ROOM_SHARE = 16
"""None is forgotten beyond this share of the room for predicates, so that copies cannot fill it."""

_RANGE, _TEXT = PredicateKind.RANGE, ValueKind.TEXT
_OF_RANGES = "", CONSTANTS
_ENTRY = struct.Struct("<Ii")  # a hash and a number


class PredicateNumbers:
    """The positive literal, ``2 * number``, of the predicates that are remembered.

    Attributes
    ----------
    store : CatalogueStore or None
        Has the predicates. Without one, all are remembered for good.
    listed : list of Predicate or None
        By number; None unless it is remembered for good.
    """

    def __init__(self, store: CatalogueStore | None = None) -> None:
        self.store = store
        self.listed: list[Predicate | None] = []
        self._unconfirmed: list[Predicate | None] = []  # what `listed` gets next
        self._shards: list[dict[Predicate, int]] = [{} for _ in range(SHARDS)]
        self._buckets = defaultdict[int, bytearray](bytearray)
        self._recent: dict[Predicate, int] = {}  # saves decoding those of the buckets that repeat

    def literals(self, predicates: Iterable[Predicate], count: int, new: list[Predicate]) -> list[int]:
        """Return the literal of each predicate. Unknown ones go to `new`, which follows `count` others."""
        shards, fresh, found = self._shards, 2 * (count + len(new)), []
        for predicate in predicates:
            shard = shards[(hashed := hash(predicate)) % SHARDS]
            if (literal := shard.get(predicate, -1)) < 0:
                if (
                    is_passing := fresh >= 2 * FIRST_KEPT
                    and self.store is not None
                    and _may_repeat(predicate)
                ):
                    literal = self._from_buckets(predicate, hashed, count, new)
                else:
                    literal = shard[predicate] = fresh
                if literal == fresh:
                    new.append(predicate)
                    self._unconfirmed.append(None if is_passing else predicate)
                    fresh += 2
            found.append(literal)
        return found

    def _from_buckets(self, predicate: Predicate, hashed: int, count: int, new: list[Predicate]) -> int:
        """Return a predicate's literal, or note that it gets the next. Entries outlast a rollback."""
        bucket, entry = (
            self._buckets[hashed % BUCKETS],
            _ENTRY.pack(hashed >> 16 & 0xFFFFFFFF, count + len(new)),
        )
        at = bucket.rfind(entry[:4])
        if at >= 0 and (literal := self._recent.get(predicate)) is not None:
            return literal
        while at >= 0:
            number = -1 if at % _ENTRY.size else _ENTRY.unpack_from(bucket, at)[1]
            if 0 <= number < count + len(new) and predicate == (
                self._stored(number) if number < count else new[number - count]
            ):
                if len(self._recent) >= RECENT_MAX:
                    self._recent = {}
                return self._recent.setdefault(predicate, 2 * number)
            at = bucket.rfind(entry[:4], 0, at + 3)
        bucket += entry
        return 2 * (count + len(new))

    def _stored(self, number: int) -> Predicate:
        assert self.store is not None
        columns = self.store.columns
        named = columns.predicate_attribute.item(number), columns.predicate_other.item(number)
        attribute, other = (None if one < 0 else attribute_name(columns, one) for one in named)
        return decode_predicate(columns, number, attribute, other)

    def confirm(self) -> None:
        """Note that the new predicates of `literals` have been stored."""
        self.listed += self._unconfirmed
        self._unconfirmed.clear()

    def forget(self, new: Iterable[Predicate]) -> None:
        """Undo `literals`."""
        self._unconfirmed.clear()
        for predicate in new:
            for known in (self._shards[hash(predicate) % SHARDS], self._recent):
                known.pop(predicate, None)

    def before(self, count: int) -> PredicateNumbers:
        """Return the successor that knows only the first `count` predicates.

        It is another object, because vocabularies and forms cache literals by the object that gave them.
        """
        self.forget(filter(None, self.listed[count:]))
        del self.listed[count:]
        self._recent = {}
        return copy(self)

    def know(self, predicates: Iterable[Predicate | None]) -> None:
        """Remember the next predicates that are stored already: for good, unless they are None."""
        assert self.store is not None
        first, forgotten_max = len(self.listed), self.store.capacity.predicates // ROOM_SHARE
        self.listed += predicates
        for number, predicate in enumerate(self.listed[first:], first):
            if predicate is not None:
                self._shards[hash(predicate) % SHARDS][predicate] = 2 * number
            elif number >= forgotten_max:
                hashed = hash(self._stored(number))
                self._buckets[hashed % BUCKETS] += _ENTRY.pack(hashed >> 16 & 0xFFFFFFFF, number)

    def pools(self) -> list[object]:
        """Return the dictionaries and the list, for freeing them in slices."""
        return [*self._shards, self._recent, self._buckets, self.listed]


def kept_for_good(columns: CatalogueColumns, counts: CatalogueCounts) -> I8:
    """Return the numbers of at least all predicates that must be remembered for good."""
    used = CatalogueColumns(**used_columns(columns, counts))
    may_repeat = used.predicate_lo_whole != used.predicate_hi_whole
    may_repeat |= used.predicate_lo_part != used.predicate_hi_part
    may_repeat &= (used.predicate_kind == _RANGE) & (used.predicate_value_kind != _TEXT)
    may_repeat &= np.isin(used.predicate_operator, list(map(TEXT_OPERATOR_NAMES.index, _OF_RANGES)))
    texts, first = np.flatnonzero(used.constant_kind == _TEXT), used.predicate_constant_start
    may_repeat &= texts.searchsorted(first) == texts.searchsorted(first + used.predicate_constant_count)
    may_repeat &= used.predicate_constant_count <= CONSTANTS_MAX
    may_repeat[:FIRST_KEPT] = False
    return np.flatnonzero(~may_repeat)


def _may_repeat(predicate: Predicate) -> bool:
    kind, _, value_kind, lo, hi, _, _, constants, operator = predicate[:9]
    if kind is not _RANGE or lo == hi or value_kind is _TEXT or operator not in _OF_RANGES:
        return False
    return not constants or (len(constants) <= CONSTANTS_MAX and _TEXT not in dict(constants))
