"""Finds how the matches of a key change from event to event, from the thresholds between their values.

The ladder (`kernels.chains.ladder`) is made from the catalogue alone, so it does not depend on layouts or
shards. It takes 12 bytes for each threshold.
"""

from collections.abc import Collection
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.readings import source_name
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.rows import blocks_of, is_visible
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.chains.grouping import chains_of
from pubsub_cluster.workers.chains.run_finder import Base, Plan, RunFinder
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch, flat_of
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.chains import ladder as kernels
from pubsub_cluster.workers.kernels.delta.guards import Rules
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.matching.warm_up import one_event_payloads

NEWER_RUNGS_MAX = 1 << 15  # then the two ladders become one
CHANGES_MAX = 1 << 22  # of a batch; its further events are matched
KEY_PARTS_MAX, SETTLED_BATCHES = 62, 4

_write_rungs, _find_changes = FixedSignature(kernels.write_rungs), FixedSignature(kernels.find_changes)
_describe = FixedSignature(kernels.describe)
_EMPTY = kernels.Ladder(np.zeros(0, np.int64), np.zeros(0, np.int32))


class Described(NamedTuple):
    """The events of a batch, with what `kernels.describe` makes of them."""

    flat: FlatBatch
    names: NameTable
    shapes: U8
    values: I8


def described(batch: EventBatch) -> Described | None:
    """Return the events of a batch as the ladder compares them; None if it cannot."""
    if (flat := batch.flat or flat_of(batch.raw, batch.names)) is None:
        return None
    shapes, values = (
        np.empty(flat.event_count, np.uint64),
        np.empty((2, flat.event_stop.max(initial=0)), np.int64),
    )
    _describe.call(flat[1:9], shapes, values)
    return Described(flat, batch.names, shapes, values)


class TenantLadder:
    """The ladder of one tenant's rows in one catalogue, for keys with these attributes."""

    def __init__(
        self, catalogue: CatalogueReader, tenants: RowTenants, tenant: int, names: Collection[str]
    ) -> None:
        self.names, self._catalogue, self._tenants, self._tenant = names, catalogue, tenants, tenant
        none, operators = np.zeros(0, np.int32), frozen(catalogue.columns.predicate_operator)
        rules = Rules(*catalogue_sources(catalogue), none, operators, 0, 0)
        self._known = kernels.Known(
            rules, np.zeros(0, np.int64), none, _EMPTY, _EMPTY, np.zeros(kernels.GROUP_SLOTS, np.uint8)
        )
        self._attributes: list[str] = []
        self._numbered: object = None
        self._row_count, self._span_us = 0, (0, 0)
        self._moment: object = None
        self._state = self._last_state = object()
        self._batch_count = 0  # in that state
        self._scratch = np.empty(1 << kernels.KEY_VALUES_MAX, np.int64), np.empty(kernels.ROWS_MAX, np.int32)

    def add_changes(self, plan: Plan, events: Described, moment: tuple[CatalogueCounts, int, int]) -> None:
        """Give a plan the changes of as many events as possible, at these counts, version and time."""
        (counts, version, now_us), (flat, names, _, values), chains = moment, events, plan.chains
        self._follow_attributes(names, counts.attributes)
        self._follow_rows(counts)
        plan.state, before = self._state_at(counts, version, now_us), np.empty_like(values)
        self._batch_count = self._batch_count + 1 if plan.state is self._last_state else 1
        self._last_state = plan.state
        firsts, plan.is_settled = chains.order[chains.bounds[:-1]], self._batch_count > SETTLED_BATCHES
        spans = list(map(slice, flat.event_first[firsts].tolist(), flat.event_stop[firsts].tolist()))
        is_matched = [True] * len(spans)
        for at, base in enumerate(plan.bases):
            if base is not None and base.state is plan.state and base.values is not None:
                before[:, spans[at]], is_matched[at] = base.values, False
        chains.is_matched.fill(0)
        chains.is_matched[chains.bounds[:-1]] = is_matched
        chains = chains._replace(
            changes=np.empty(min(CHANGES_MAX, kernels.ROWS_MAX * flat.event_count), np.int32)
        )
        _find_changes.call(
            chains, (before, values), (counts.rows, version), self._known, flat[1:9], self._scratch
        )
        changes = chains.changes[: chains.change_offsets[-1]]
        if counts.windows:
            rows = changes[at_rows := (changes >= 0).nonzero()[0]]
            is_valid = is_visible(self._catalogue.columns, rows, counts.windows, version, now_us)
            changes[at_rows] = np.where(is_valid, rows, ~rows)
        plan.chains = chains._replace(changes=changes)
        for at in chains.is_matched[chains.bounds[:-1]].nonzero()[0].tolist():
            plan.values[at] = values[:, spans[at]].copy()

    def _state_at(self, counts: CatalogueCounts, version: int, now_us: int) -> object:
        """Return an object that stays the same for as long as equal events have equal matches."""
        if self._moment != (moment := (counts.rows, version, self._numbered)):
            # Rules that keep changing would not repay a look at all windows.
            self._moment, self._state = moment, object()
            self._span_us = (now_us, now_us + 1) if counts.windows else (INT64_MIN, INT64_MAX + 1)
        elif not self._span_us[0] <= now_us < self._span_us[1]:
            columns, self._state = self._catalogue.columns, object()
            ends = np.append(columns.window_from[: counts.windows], columns.window_until[: counts.windows])
            earlier, later = ends[ends <= now_us], ends[ends > now_us]
            self._span_us = int(earlier.max(initial=INT64_MIN)), int(later.min(initial=INT64_MAX))
        return self._state

    def _follow_attributes(self, names: NameTable, count: int) -> None:
        known, attributes = self._known, self._attributes
        if len(attributes) < count:
            attributes += map(self._catalogue.attribute_name, range(len(attributes), count))
            role = np.array([-(name == TENANT_ATTRIBUTE) for name in attributes], np.int64)
            parts = [at for at, name in enumerate(attributes) if source_name(name) in self.names]
            role[parts[:KEY_PARTS_MAX]] = 1 << np.arange(min(len(parts), KEY_PARTS_MAX))
            known = known._replace(role=role)
        if self._numbered != (names, names.epoch, len(names.trie.node), len(attributes)):
            rules = known.rules._replace(name_of=names.numbers_of(attributes))
            known = known._replace(rules=rules, attribute_of=names.positions_of(attributes).copy())
            self._numbered = names, names.epoch, len(names.trie.node), len(attributes)
        self._known = known

    def _follow_rows(self, counts: CatalogueCounts) -> None:
        if counts.rows <= self._row_count:
            return
        self._tenants.follow(counts.owners)
        known, parts = self._known, []
        for block in blocks_of(counts.rows - self._row_count):
            rows = np.arange(self._row_count + block.start, self._row_count + block.stop, dtype=np.int32)
            parts.append(self._rungs_of(rows[self._tenants.of(rows) == self._tenant]))
        newer = _sorted([known.newer, _sorted(parts, "quicksort")], "stable")
        if len(newer.code) > NEWER_RUNGS_MAX:
            known, newer = known._replace(older=_sorted([known.older, newer], "stable")), _EMPTY
        self._known, self._row_count = known._replace(newer=newer), counts.rows

    def _rungs_of(self, rows: I4) -> kernels.Ladder:
        room, count = -1, len(rows)
        while count > room:
            out = kernels.Ladder(np.empty(room := count, np.int64), np.empty(count, np.int32))
            count = _write_rungs.call(rows, self._known, out)
        self._known.has_group[out.code[:count] >> kernels.GROUP_SHIFT] = 1
        return kernels.Ladder(out.code[:count], out.row[:count])


def warm_up_ladder() -> None:
    """Compile or load the kernels of the ladder and of the runs."""
    catalogue, payload = CatalogueReader.of(writer := CatalogueWriter.in_memory(1)), one_event_payloads()[0]
    events = described(MatchEngine(catalogue).read(payload.header, payload.buffers, writer.counts()))
    assert events is not None
    ladder = TenantLadder(catalogue, RowTenants(catalogue), 0, ())
    ladder._rungs_of(np.zeros(0, np.int32))
    ladder.add_changes(
        plan := Plan(chains_of(payload, [], (), None), [Base()]), events, (writer.counts(), 0, 0)
    )
    RunFinder().trailer(plan, np.zeros(2, np.int64), plan.chains.changes, 0, is_compiled=True)


def _sorted(parts: list[kernels.Ladder], kind: np._SortKind) -> kernels.Ladder:
    """Join ladders. A stable sort takes linear time if each of them is sorted."""
    code, row = map(np.concatenate, zip(*parts, strict=True))
    order = code.argsort(kind=kind)
    return kernels.Ladder(code[order], row[order])
