"""Evaluates a layout's computed attributes (`tuner.model.computed`) on every event, before the index.

They only select candidates, which are confirmed like any other. So a shared part that is hard to decide can
safely be taken to hold.
"""

import math
from functools import lru_cache
from time import thread_time

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
from pubsub_cluster.base.tenants import SHARED
from pubsub_cluster.language.checks.parts import Ratio, indexed_threshold_of, parts_of
from pubsub_cluster.language.checks.storage import SHAPE, check_of
from pubsub_cluster.language.event_tree import tree_of
from pubsub_cluster.language.expression import Term
from pubsub_cluster.language.reference.computed import term_values
from pubsub_cluster.language.values import is_wide, nearest_float, number_key
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import check_pseudo_predicates
from pubsub_cluster.shm.catalogue.tenants import tenants_of
from pubsub_cluster.shm.index.layout import COMPUTED_WORDS, IS_TERM, OF_ONE_TENANT, frozen
from pubsub_cluster.workers.checks.checker import Checker, Run
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.tenants import ItemsByTenant
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks.computed import add_computed
from pubsub_cluster.workers.kernels.encoding.lookup import NumberLookup
from pubsub_cluster.workers.strings.relevance import skipped

BLOCK_VALUES = 1 << 16
"""Events times items that are evaluated at once. Each value takes about 50 bytes meanwhile."""
SLOW_BATCH_S = 0.2
"""The CPU time that a batch with a deadline spends on shared parts, which may be another tenant's."""

type _Entries = tuple[I8, I4, I4]
"""The start of each event, the attributes and the labels, as in `EncodedBatch`."""
_INFINITIES = [number_key(-math.inf), number_key(math.inf)]
_add_computed = FixedSignature(add_computed)


class ComputedAttributes:
    """Evaluates the items of a layout's column ``computed``; `numbers` finds the labels of their values."""

    def __init__(self, catalogue: CatalogueReader, computed: I4, numbers: NumberLookup) -> None:
        self.meter = RowMeter(catalogue)
        self._checker, self._numbers = Checker(catalogue), numbers
        self._attribute, rows, parts, flags = computed.reshape(-1, COMPUTED_WORDS).T
        is_term = flags & IS_TERM
        self._by_tenant = ItemsByTenant(np.where(flags & OF_ONE_TENANT, tenants_of(catalogue, rows), SHARED))
        self._rows = rows.astype(np.int64)
        self._constants = catalogue.columns.predicate_constant_start[
            check_pseudo_predicates(catalogue.columns, rows)[1]
        ]
        self._parts = []
        self._terms: list[Term] = []  # of the first items
        for item, (row, part) in enumerate(zip(rows.tolist(), parts.tolist(), strict=True)):
            form = catalogue.normal_form(row)
            shape = next(each for each in form.predicates if each.text_operator == SHAPE)
            self._parts.append((shape, part, bool(is_term[item])))
            if is_term[item]:
                check = check_of(form)
                threshold = None if check is None else indexed_threshold_of(parts_of(check)[part])
                assert threshold is not None
                self._terms.append(threshold[0])
        self._programs: I4 | None = None
        self._select(np.arange(len(rows)))

    def _select(self, items: I8) -> None:
        """Evaluate only some items from now on."""
        self._items, self._term_count = items, int(items.searchsorted(len(self._terms)))
        self._block_events = max(BLOCK_VALUES // max(len(items), 1), 1)
        self._tiles: tuple[op.Candidates, I8, I8, I4] | None = None

    def added_to(self, encoded: EncodedBatch, batch: EventBatch) -> EncodedBatch:
        """Return the events with the labels of the computed attributes that their tenants use."""
        if (items := self._by_tenant.of(batch.tenant_set)) is not self._items:
            if self._parts and not len(items):
                return encoded
            self._select(items)
        if self._checker.follow_schema(batch) or self._programs is None:
            self._programs = self._tiles = None  # in case assembling is interrupted
            self._programs = np.array([self._checker.part_program(*part) for part in self._parts], np.int32)
        nested, count = self._checker.read(batch), batch.event_count
        until_s = None if skipped.get() is None else thread_time() + SLOW_BATCH_S
        if count <= self._block_events:
            start, attribute, label = self._entries(encoded[1:4], batch, 0, nested, until_s)
        else:
            start, attribute, label = self._entries_in_blocks(encoded, batch, nested, until_s)
        return EncodedBatch(
            count, frozen(start), frozen(attribute), frozen(label), encoded.bit_start, encoded.bit
        )

    def _entries_in_blocks(
        self, encoded: EncodedBatch, batch: EventBatch, nested: op.NestedEvents, until_s: float | None
    ) -> _Entries:
        sizes, attributes, labels = [np.zeros(1, np.int64)], [], []
        for first in range(0, batch.event_count, self._block_events):
            check_deadline(CHECK_STEP)
            stop = first + self._block_events
            block = nested._replace(
                event_first=nested.event_first[first:stop], event_stop=nested.event_stop[first:stop]
            )
            entries = encoded.entry_start[first : stop + 1], encoded.entry_attribute, encoded.entry_label
            start, attribute, label = self._entries(entries, batch, first, block, until_s)
            sizes.append(np.diff(start))
            attributes.append(attribute[: start[-1]].copy())  # a view would keep the unused items alive
            labels.append(label[: start[-1]].copy())
        return np.concatenate(sizes).cumsum(), np.concatenate(attributes), np.concatenate(labels)

    def _entries(
        self, entries: _Entries, batch: EventBatch, first: int, nested: op.NestedEvents, until_s: float | None
    ) -> _Entries:
        """Return `entries` and the computed ones, for the events of `nested`, which start at `first`."""
        event_count = len(entries[0]) - 1
        candidates, rows, offsets, attribute = self._tiled(event_count)
        candidates.outcome.fill(op.ASKED)
        values: tuple[np.ndarray, ...] = offsets, attribute, candidates.outcome, *candidates[4:]
        run = Run(candidates, rows, offsets, nested, self.meter)
        is_decided = self._checker.run_parts(batch, run, self._term_count, until_s) or not self._term_count
        out, has_labels = self._labelled(entries, values)
        if is_decided and has_labels:
            return out
        return self._labelled(entries, self._with_exact_terms(batch, first, *values))[0]

    def _labelled(self, entries: _Entries, values: tuple[np.ndarray, ...]) -> tuple[_Entries, bool]:
        """Return `entries` with the labels of some values, and the result of `add_computed`."""
        size = entries[0].item(-1) - entries[0].item(0) + len(values[1])
        out = np.empty(len(entries[0]), np.int64), np.empty(size, np.int32), np.empty(size, np.int32)
        return out, _add_computed.call(entries, values, self._numbers, out)

    def _tiled(self, event_count: int) -> tuple[op.Candidates, I8, I8, I4]:
        """Return every selected item as a candidate of every event, with rows, offsets and attributes."""
        if self._tiles is None or len(self._tiles[2]) != event_count + 1:
            programs, count = self._programs, len(self._items)
            assert programs is not None
            # The value of a shared part is the number of its item. The kernel overwrites those of terms.
            columns: list[np.ndarray] = [
                programs,
                self._constants,
                np.arange(len(programs)),
                self._rows,
                self._attribute,
            ]
            program, constant, whole, rows, attribute = (
                np.tile(each[self._items], event_count) for each in columns
            )
            outcome, kept = np.empty(len(rows), np.int8), np.empty(len(rows), np.int64)
            candidates = op.Candidates(program, constant, outcome, kept, whole, np.zeros(len(rows)))
            self._tiles = candidates, rows, np.arange(event_count + 1) * count, attribute
        return self._tiles

    def _with_exact_terms(
        self, batch: EventBatch, first_event: int, offsets: I8, *columns: np.ndarray
    ) -> tuple[np.ndarray, ...]:
        """Replace each term that the kernel left undecided by its values, of which there may be several."""
        outcome, count = columns[1], len(self._items)
        is_open = (outcome == op.UNDECIDED) | (outcome == op.TOO_EXPENSIVE)
        tree = lru_cache(1)(lambda event: tree_of(batch.values_of(event)))
        keys: dict[int, list[tuple[int, float]]] = {}
        for number, item in np.argwhere(is_open.reshape(-1, count)[:, : self._term_count]).tolist():
            check_deadline(CHECK_STEP)
            event, term = first_event + number, self._terms[self._items[item]]
            if isinstance(term, Ratio):
                keys[number * count + item] = _INFINITIES
                continue
            found = [] if event in batch.refused else term_values(term, tree(event), None)
            exact = {number_key(near) for value in found for near in _nearest(value)}
            keys[number * count + item] = sorted(exact)
        copies = np.ones(len(outcome), np.int64)
        copies[list(keys)] = list(map(len, keys.values()))
        first = np.append(0, copies.cumsum())
        attribute, outcome, whole, part = (column.repeat(copies) for column in columns)
        for at, mine in keys.items():
            for place, key in enumerate(mine, int(first[at])):
                whole[place], part[place] = key
        return first[offsets], attribute, outcome, whole, part


def _nearest(value: bool | float | str) -> list[float]:
    """Return a number; for an integer beyond 64 bits, the doubles around it."""
    assert not isinstance(value, str)
    if not isinstance(value, int) or not is_wide(value):
        return [value]
    rounded = nearest_float(value)
    return [math.nextafter(rounded, -math.inf), rounded, math.nextafter(rounded, math.inf)]
