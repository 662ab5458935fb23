"""Indexes delta rows by their equalities, reusing the labels of the layout.

Each clause is listed under a key of one or two equalities, so an event visits only clauses whose key it
satisfies, and adding a row costs time proportional to its literals. `choose_pairs` picks the attribute pairs
from a sample of the rows, and again as the delta grows. The kernels are in `workers.kernels.delta`.

Without this module, 1,000 new W0 or SERVICE rules per 20,000 events take 1.3 to 1.8 times the CPU time.
"""

import copy
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8, U1, expand_slices
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import clause_ranges, is_removed, literal_ranges
from pubsub_cluster.shm.index.blob import code_shifts
from pubsub_cluster.shm.index.layout import COMPUTED, LayoutView, frozen
from pubsub_cluster.workers.delta.pairs import Pairs
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.kernels._jit import OK, FixedSignature
from pubsub_cluster.workers.kernels.catalogue import ConstantSource, PredicateSource
from pubsub_cluster.workers.kernels.delta import keyed as match_kernels
from pubsub_cluster.workers.kernels.delta import keyed_prune as prune_kernels
from pubsub_cluster.workers.kernels.delta import keyed_rows as row_kernels
from pubsub_cluster.workers.kernels.delta.keyed_predicates import LabelSource
from pubsub_cluster.workers.kernels.delta.keyed_rows import RowSource
from pubsub_cluster.workers.kernels.delta.keyed_tables import (
    CLAUSES,
    CODE_BITS,
    ENTRIES,
    ENTRY_WIDTH,
    HAS_PAIR_KEYS,
    KEPT_MAX,
    KEY_WIDTH,
    KEYS,
    LIST_CAPACITY_MIN,
    LITERALS,
    LONGEST,
    NEEDED,
    PREDICATES,
    PRUNED,
    ROW_LITERALS_MAX,
    SET_LABELS,
    SET_LABELS_MAX,
    SETS,
    USED_SIZE,
    KeyedAccess,
    KeyedFacts,
    KeyedTables,
)
from pubsub_cluster.workers.kernels.encoding.lookup import Lookup
from pubsub_cluster.workers.kernels.tables import PENDING_MAX

SLOTS_MAX = 1 << 31
"""A key is two label slots in 63 bits."""
REVIEW_FIRST = 256
REVIEW_FACTOR = 4
REVIEW_AGAIN = 4_096
"""The clause count at which inherited pairs are reviewed."""
SAMPLE_CLAUSES = 1_024
POINTS_MAX = 8
PAIRS_MAX = 16
PROBE_NS, CANDIDATE_NS = 12.0, 2.0
"""The cost per event of probing one pair, and of checking one clause found."""

PRUNE_SHARE = 1 / 6
"""The fraction of removed clauses that triggers compaction."""

_HASHED = ("predicate_slot", "key")
_COPIED = ("clause_row", "clause_first", "clause_start", "stamp", "literal", "entry", "entry_clause")
_COUNTED = [CLAUSES, LITERALS, KEYS, ENTRIES, LONGEST]
_add_rows = FixedSignature(row_kernels.add_rows)
_rehash_predicates = FixedSignature(row_kernels.rehash_predicates)
_rehash_keys = FixedSignature(row_kernels.rehash_keys)
_keep_live = FixedSignature(prune_kernels.keep_live)
_match_keyed = FixedSignature(match_kernels.match_keyed)


def choose_pairs(clause: I4, attribute: I4, share: F8, expected_count: int) -> list[tuple[int, int]]:
    """Greedily choose the attribute pairs that save more time than probing them costs.

    Parameters
    ----------
    clause, attribute : int32[k]
        Equalities of a sample of clauses, those of a clause side by side, attributes ascending.
    share : float64[k]
        The estimated selectivity of each equality.
    expected_count : int
        Clauses for which the choice is made.

    Returns
    -------
    list of (int, int)
        At most `PAIRS_MAX`, the smaller attribute first.
    """
    if not len(clause):
        return []
    clause_count = int(clause[-1]) + 1
    best = np.ones(clause_count)
    np.minimum.at(best, clause, share)
    owner, low, high, both = [], [], [], []
    for step in range(1, POINTS_MAX):
        same = np.flatnonzero((clause[step:] == clause[:-step]) & (attribute[step:] != attribute[:-step]))
        owner.append(clause[same])
        low.append(attribute[same])
        high.append(attribute[same + step])
        both.append(share[same] * share[same + step])
    mine, product = np.concatenate(owner), np.concatenate(both)
    keys = np.concatenate(low).astype(np.int64) << 32 | np.concatenate(high)
    distinct, number = np.unique(keys, return_inverse=True)
    scale = CANDIDATE_NS * expected_count / len(np.unique(clause))
    chosen: list[tuple[int, int]] = []
    while len(chosen) < min(PAIRS_MAX, len(distinct)):
        saved = np.maximum(best[mine] - product, 0.0)
        gain = scale * np.bincount(number, saved, len(distinct))
        pair = int(np.argmax(gain))
        if gain[pair] <= PROBE_NS:
            break
        chosen.append((int(distinct[pair] >> 32), int(distinct[pair] & 0xFFFFFFFF)))
        taken = number == pair
        np.minimum.at(best, mine[taken], product[taken])
    return chosen


class KeyedRows:
    """One shard's keyed delta rows. `layout` must pass `can_be_keyed`, and `lookup` is its encoder's."""

    def __init__(self, catalogue: CatalogueReader, layout: LayoutView, lookup: Lookup) -> None:
        self._columns = catalogue.columns
        self._rows, predicates, constants = catalogue_sources(catalogue)
        attribute_of = np.full(int(layout.attribute_catalogue.max(initial=-1)) + 1, -1, np.int32)
        named = np.flatnonzero(layout.attribute_catalogue != COMPUTED)
        attribute_of[layout.attribute_catalogue[named]] = named
        self._label_start: I8 = frozen(layout.label_start)
        self._sources = predicates, constants, LabelSource(frozen(attribute_of), lookup, self._label_start)
        attribute_count = len(layout.attribute_catalogue)
        self._facts = KeyedFacts(
            np.zeros(2 * attribute_count, np.int32),
            np.zeros(2 * attribute_count, np.uint8),
            np.zeros(4 * attribute_count, np.int64),
            np.zeros(KEPT_MAX, np.int64),
            np.zeros(4 * PENDING_MAX, np.int32),
        )
        self._code_shift: U1 = frozen(code_shifts(np.diff(layout.label_start), CODE_BITS))
        self._point_of = np.full(attribute_count, -1, np.int32)
        self._pairs: list[tuple[int, int]] = []
        self._stamp = 1
        self._review_at = REVIEW_FIRST
        self.clear()

    @property
    def clause_count(self) -> int:
        """Clauses held."""
        return int(self._tables.used.item(CLAUSES))

    @property
    def pruned_version(self) -> int:
        """Rows that were removed at this version or before may be missing."""
        return int(self._tables.used.item(PRUNED))

    def clear(self) -> None:
        """Forget all rows; the choice of pairs stays."""
        self._tables = _empty_tables()
        attribute_count = len(self._point_of)
        start = np.zeros(attribute_count + 1, np.int32)
        key_kinds = np.zeros(attribute_count, np.uint8)
        pairs = np.array(sorted(self._pairs), np.int32).reshape(-1, 2)
        key_kinds[pairs[:, 0]] = HAS_PAIR_KEYS
        np.cumsum(np.bincount(pairs[:, 0], minlength=attribute_count), out=start[1:])
        self._access = KeyedAccess(
            self._label_start, start, np.ascontiguousarray(pairs[:, 1]), key_kinds, self._code_shift
        )
        self._key_attributes = _places(key_kinds)

    def successor(self) -> KeyedRows:
        """Return empty rows that start with the same pairs and share the working memory."""
        new = copy.copy(self)
        new._review_at = min(self._review_at, REVIEW_AGAIN)
        new.clear()
        return new

    def add(self, first: int, stop: int, shard: tuple[int, int], version: int) -> I4:
        """Add the rows [first, stop) of `shard` = (index, count) that are live at `version`.

        Returns the rows that cannot be keyed and were not added.
        """
        left = np.empty(stop - first, np.int32)
        found = 0
        while True:
            span = (first, stop, *shard, version)
            status, first, count = _add_rows.call(
                span, self._rows, self._sources, self._access, self._tables, self._point_of, left[found:]
            )
            found += count
            if status == OK:
                self._key_attributes = _places(self._access.key_kinds)
                return left[:found]
            self._tables = _with_more_capacity(self._tables)

    def review(self) -> bool:
        """Choose pairs again after enough growth. If True, the caller must `clear` and re-add all rows."""
        if self.clause_count < self._review_at:
            return False
        self._review_at = REVIEW_FACTOR * self.clause_count
        pairs = choose_pairs(*self._sample(), self._review_at)
        if set(pairs) == set(self._pairs):
            return False
        self._pairs = pairs
        return True

    def prune(self, version: int) -> None:
        """Drop the rows removed by `version`, if there are enough of them. Their predicates stay."""
        clause_count = self.clause_count
        if self._dead_count(version) < PRUNE_SHARE * clause_count:
            return
        old = self._tables
        fresh = {name: np.zeros_like(getattr(old, name)) for name in _COPIED}
        new = old._replace(used=old.used.copy(), key=np.full_like(old.key, -1), **fresh)
        new.used[_COUNTED] = 0
        _keep_live(old, new, self._rows.removed_version, version, np.empty(clause_count, np.int32))
        self._tables = new

    def _dead_count(self, version: int) -> int:
        """Return how many clauses are of rows that were removed at `version` or before."""
        rows = self._tables.clause_row[: self.clause_count]
        return int(np.count_nonzero(is_removed(self._columns, rows, version)))

    def match(self, encoded: EncodedBatch, row_stop: int, version: int, pairs: Pairs) -> None:
        """Add the matches of rows below `row_stop` that are not removed at `version` to `pairs`."""
        event = 0
        while True:
            bounds = event, row_stop, version, self._stamp, pairs.count
            self._stamp += encoded.event_count
            status, event, count = _match_keyed.call(
                self._tables,
                self._access,
                self._key_attributes,
                self._facts,
                encoded[1:4],
                bounds,
                self._rows.removed_version,
                pairs.out,
            )
            pairs.advance_to(count)
            if status == OK:
                return
            pairs.grow()

    def warm_up(self, encoded: EncodedBatch, pairs: Pairs) -> None:
        """Compile or load every kernel. Call it before adding rows."""
        self.add(0, 0, (0, 1), 0)
        self.prune(0)
        self._tables = _with_more_capacity(self._tables, everything=True)
        self.match(encoded, 0, 0, pairs)

    def _sample(self) -> tuple[I4, I4, F8]:
        """Return clause, attribute and share of the equalities of the newest clauses."""
        tables = self._tables
        rows = np.unique(tables.clause_row[max(self.clause_count - SAMPLE_CLAUSES, 0) : self.clause_count])
        first, count, _ = clause_ranges(self._columns, rows)
        literal_first, literal_count = literal_ranges(self._columns, expand_slices(first, count))
        literal = self._columns.literal[expand_slices(literal_first, literal_count)]
        clause = np.repeat(np.arange(len(literal_count), dtype=np.int32), literal_count)
        known = tables.predicate_catalogue[: tables.used[PREDICATES]]
        order = np.argsort(known)
        local = order[np.searchsorted(known, literal >> 1, sorter=order)]
        attribute, lo, hi, reference = tables.predicate_test.reshape(-1, 4)[local].T
        is_point = (literal & 1 == 0) & (reference < 0) & (lo == hi)
        share = 1.0 / np.diff(self._label_start)[attribute]
        clause, attribute, share = clause[is_point], attribute[is_point], share[is_point]
        order = np.lexsort((share, clause))
        rank = np.arange(len(order)) - np.searchsorted(clause, clause[order])
        kept = np.sort(order[rank < POINTS_MAX])
        kept = kept[np.lexsort((attribute[kept], clause[kept]))]
        return clause[kept], attribute[kept], share[kept]


def catalogue_sources(catalogue: CatalogueReader) -> tuple[RowSource, PredicateSource, ConstantSource]:
    """Return a catalogue's columns as the delta's kernels take them."""
    rows, predicates, constants = (
        [frozen(getattr(catalogue.columns, name)) for name in group._fields]
        for group in (RowSource, PredicateSource, ConstantSource)
    )
    return RowSource(*rows), PredicateSource(*predicates), ConstantSource(*constants)


def can_be_keyed(layout: LayoutView) -> bool:
    """Return whether the labels of a layout fit into keys."""
    return len(layout.row_catalogue) > 0 and int(layout.label_start[-1]) < SLOTS_MAX


def _places(marks: npt.NDArray[np.uint8]) -> I4:
    """Return the indices of the non-zero marks."""
    return frozen(marks.nonzero()[0].astype(np.int32))


def _empty_tables() -> KeyedTables:
    return KeyedTables(
        used=np.zeros(USED_SIZE, np.int64),
        predicate_slot=np.full(1_024, -1, np.int32),
        predicate_catalogue=np.zeros(512, np.int32),
        predicate_test=np.zeros(4 * 512, np.int32),
        set_start=np.zeros(129, np.int32),
        set_label=np.zeros(8_192, np.int32),
        clause_row=np.zeros(1_024, np.int32),
        clause_first=np.zeros(1_024, np.int32),
        clause_start=np.zeros(1_025, np.int32),
        stamp=np.zeros(1_024, np.int64),
        literal=np.zeros(4_096, np.int32),
        key=np.full(KEY_WIDTH * 2_048, -1, np.int64),
        entry=np.zeros(ENTRY_WIDTH * 4_096, np.uint32),
        entry_clause=np.zeros(4_096, np.int32),
    )


def _with_more_capacity(tables: KeyedTables, everything: bool = False) -> KeyedTables:
    """Return the tables with each nearly full array doubled (see `keyed_rows.has_capacity`)."""
    used = tables.used.tolist()
    clause_count = used[NEEDED]
    predicates = used[PREDICATES] + ROW_LITERALS_MAX
    entries = used[ENTRIES] + clause_count * (2 * used[LONGEST] + LIST_CAPACITY_MIN)
    scarce = {
        ("predicate_slot",): 2 * predicates > len(tables.predicate_slot),
        ("predicate_catalogue", "predicate_test"): predicates > len(tables.predicate_catalogue),
        ("set_start",): used[SETS] + ROW_LITERALS_MAX >= len(tables.set_start),
        ("set_label",): used[SET_LABELS] + ROW_LITERALS_MAX * SET_LABELS_MAX > len(tables.set_label),
        ("clause_row", "clause_first", "clause_start", "stamp"): (
            used[CLAUSES] + clause_count >= len(tables.clause_row)
        ),
        ("literal",): used[LITERALS] + ROW_LITERALS_MAX > len(tables.literal),
        ("key",): 2 * KEY_WIDTH * (used[KEYS] + clause_count) > len(tables.key),
        ("entry", "entry_clause"): entries > len(tables.entry_clause),
    }
    grown: dict[str, npt.NDArray[Any]] = {}
    for names, is_scarce in scarce.items():
        for name in names if is_scarce or everything else ():
            column = getattr(tables, name)
            empty = np.full_like(column, -1) if name in _HASHED else np.zeros_like(column)
            grown[name] = np.concatenate((empty if name in _HASHED else column, empty))
    larger = tables._replace(**grown)
    if "predicate_slot" in grown:
        _rehash_predicates(larger)
    if "key" in grown:
        _rehash_keys(tables.key, larger)
    return larger
