"""The subscriptions of an engine: a private catalogue that grows and compacts itself."""

import dataclasses
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import compress
from operator import gt
from typing import Any, NamedTuple, Protocol, TypeGuard

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import LimitError, PubSubError, SegmentError, StartError
from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.embedded.compaction import IDS_AT_ONCE, Ids, TableCopy, make_room
from pubsub_cluster.embedded.interrupts import interrupt_deferred
from pubsub_cluster.embedded.locks import Locks
from pubsub_cluster.embedded.sources import Sources
from pubsub_cluster.embedded.upkeep import STEPS_S, Job, Upkeep, is_large
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.staging import Answer
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.copy import GONE, copy_live_rows
from pubsub_cluster.shm.catalogue.cutover import CatalogueCutover, free_some
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, packed_ids
from pubsub_cluster.shm.catalogue.rows import live_rows, window_of
from pubsub_cluster.shm.catalogue.store import CatalogueStore, capacity_for, rows_for
from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.storage.details import Details
from pubsub_cluster.system.memory import collection_paused
from pubsub_cluster.tuner.dead_bytes import DeadBytes, catalogue_bytes, is_worth_reclaiming

DEAD_ROWS_MIN = 2_048
DEAD_SHARE_MAX = 0.5  # of the live rows, so compaction copies at most two rows per change
DEAD_SHARE_SLOWED = 0.75
"""From here on changes wait a little for a compaction, which they could otherwise outrun."""
RENUMBERED_BUCKETS = 1 << 11
BULK_STEPS_S = 10 * STEPS_S  # a compaction has to gain on bulk changes
ROOM_ROWS_FIRST = 1 << 13
"""The size of a new catalogue. Its pages count towards `ulimit -d` even while they are untouched."""
ROOM_FACTOR = 8
PREDICATE_BYTES, RULE_PREDICATES_MAX = 24, 32
"""To estimate the predicates of new rules from their text; a long one usually has a list or a phrase."""


class _Mark(NamedTuple):
    """A state between changes. It stays intact: rows are append-only, and removals carry their version."""

    counts: CatalogueCounts
    version: int
    next_handle: int


class NextIndex(Protocol):
    """An index that replaces the present one together with the rows."""

    def prepare(self, reader: CatalogueReader, counts: CatalogueCounts, version: int) -> None:
        """Index a snapshot; needs no lock."""

    def catch_up(self, counts: CatalogueCounts, version: int) -> bool:
        """Take in a slice of the later rows; return whether that was all."""

    def install(self) -> list[Any]:
        """Match with it from now on; return what it replaces."""


class SubscriptionTable:
    """Applies changes at once. Not thread-safe.

    Attributes
    ----------
    registry : Registry
        Replaced after an interrupted change.
    reader : CatalogueReader
        Replaced then, and by compaction and growth.
    epoch : int
        Increases when rows are renumbered, which growth does not do.
    ids : object[at least rows]
        The id of each row, so that a match decodes nothing.
    sources : Sources
    upkeep : Upkeep
    next_index : callable
        Returns the index to build during a compaction, or None. The present index sets it.
    """

    def __init__(self, schema: Schema, limits: Limits, rows_max: int, locks: Locks) -> None:
        self.schema, self.limits = schema, limits
        self.epoch = 0
        self.upkeep = Upkeep(locks)
        self.next_index: Callable[[], NextIndex | None] = lambda: None
        self._compact_from = 0  # a version; keeps a failed compaction from being repeated at once
        self._dead_bytes = DeadBytes()
        self.live_max = min(rows_max, limits.subscriptions_max)
        self._room_rows = ROOM_ROWS_FIRST
        catalogue = CatalogueWriter(self._new_store(self._room_rows))
        bounded = dataclasses.replace(limits, subscriptions_max=self.live_max)
        self.registry = self._new_registry(catalogue, bounded)
        self.reader = CatalogueReader.beside(catalogue)
        self.ids: Ids = np.empty(0, object)
        self.sources = Sources()
        self._row_count = 0

    def __del__(self) -> None:
        if hasattr(self, "registry"):
            _free(self.registry)

    def change(self, stage: Callable[[Registry, Any], tuple[Change, Answer]], item: Any) -> Answer:
        """Apply one change, given the registry's method that stages or applies it; raises `CallerError`."""
        self._compact_if_due()
        registry, mark = self.registry, self._mark()
        changes: list[Change] = []
        try:
            change, answer = stage(registry, item)
            changes.append(change)
            if change.version > registry.version:
                registry.apply(1)
            elif change.metadata or change.clear_when or change.queue or not change.enabled:
                registry.details.follow(changes)  # only now, because going back to `mark` keeps details
            self._record(changes)
        except BaseException as error:
            if changes or not isinstance(error, PubSubError):
                self._recover(mark, changes)
                raise
            registry.rollback()
            self._set_remedy(error)
            if self._needs_growth(error):
                self._grow()
            elif _is_pool_full(error) and registry.dead_count:
                self.compact()
            else:
                raise
            return self.change(stage, item)
        return answer

    @interrupt_deferred()
    @collection_paused()
    def change_many(self, op: Op, items: Sequence[Any]) -> list[Answer | PubSubError]:
        """Apply changes of one kind in order; a refused one has its error in its place."""
        self._compact_if_due(BULK_STEPS_S)
        if op is Op.SUBSCRIBE:  # growing now saves staging them twice
            self.reserve(min(self._row_count + len(items), self.live_max))
            if self._may_lack_predicates(items):
                with suppress(SegmentError):  # they may fit all the same
                    self._grow()
        mark, needs_growth = self._mark(), False
        changes: list[Change] = []
        results: list[Answer | PubSubError] = []
        try:
            for staged in self.registry.stage_many(op, items):
                if isinstance(staged, tuple):
                    changes.append(staged[0])
                    results.append(staged[1])
                elif not isinstance(staged, PubSubError):
                    raise staged
                elif _is_pool_full(staged):
                    needs_growth = self._needs_growth(staged.detached())
                    break
                else:
                    self._set_remedy(staged)
                    results.append(staged.detached())
            if not needs_growth:
                self.registry.apply(len(changes))
                self._record(changes)
        except BaseException:
            self._recover(mark, changes)
            raise
        if needs_growth:
            self.registry.rollback()
            self.registry.staging.next_handle = mark.next_handle
            self._grow()
            return self.change_many(op, items)
        if len(results) < len(items):  # the rest goes one by one, with compaction where it helps
            self.registry.rollback()
            stage = Registry.stage_subscribe if op is Op.SUBSCRIBE else Registry.stage_update
            for item in items[len(results) :]:
                try:
                    results.append(self.change(stage, item))
                except PubSubError as error:
                    results.append(error.detached())
        return results

    def restore(self, changes: list[Change]) -> None:
        """Apply changes that already have their versions and handles; raises `StartError`."""
        mark = self._mark()
        try:
            self.registry.replay(lambda: changes)
        except StartError as error:
            if not self._needs_growth(error.__cause__):
                raise
            self._go_back(mark)
            self._grow()
            self.restore(changes)
        else:
            self._record(changes)

    def adopt(self, packed: PackedCatalogue, sources: Sources, details: Details) -> bool:
        """Take compiled subscriptions into this empty table; return False if they do not fit."""
        if any(map(gt, packed.counts, capacity_for(rows_for(self.live_max)))):
            return False
        while any(map(gt, packed.counts, self.registry.catalogue.capacity)):
            self._grow()
        self.registry.catalogue.take_over(packed)
        names = packed_ids(packed)
        self.registry.adopt_rows(names, details, np.arange(1, len(names) + 1))
        self.ids, self.sources, self._row_count = np.array(names, object), sources, len(names)
        return True

    def reserve(self, row_count: int) -> None:
        """Grow at once for so many rows, which saves copying them on the way."""
        while self._room_rows < row_count:
            self._grow()

    def live_rows(self) -> I4:
        """Return the rows of all subscriptions, oldest first."""
        return live_rows(self.reader.columns, self._row_count, self.registry.version)

    def expressions(self, rows: Sequence[int]) -> list[Expression]:
        """Return the expression trees of some rows."""
        limits = for_stored_rules(self.limits)
        return [expression_from_any(decoded(one), limits, self.schema) for one in self.sources.take(rows)]

    def is_enabled(self, row: int) -> bool:
        """Return whether a live row is not paused."""
        return self.ids[row] not in self.registry.details.paused

    def is_in_window(self, row: int, now_us: int) -> bool:
        """Return whether a row is within its validity window."""
        window = window_of(self.reader.columns, self.registry.catalogue.counts().windows, row)
        return window is None or window[0] <= now_us < window[1]

    def compact(self) -> None:
        """Move the live rows to a new catalogue now; ids and handles stay the same."""
        self.upkeep.run(self._compaction(self._copy(), None))

    def _compact_if_due(self, steps_s: float = STEPS_S) -> None:
        upkeep = self.upkeep
        if upkeep.job is not None:
            upkeep.advance(steps_s)
        live = self.registry.live_count
        dead = self._row_count - live
        dead_bytes = self._dead_bytes
        if not dead:
            dead_bytes.all_live()
            return
        size_bytes = catalogue_bytes(self.registry.catalogue.counts()) + self.sources.size_bytes
        dead_bytes.grown(size_bytes, self._row_count, dead)
        are_many = dead >= DEAD_ROWS_MIN and dead >= DEAD_SHARE_MAX * live
        if not are_many and not is_worth_reclaiming(dead_bytes.estimate, size_bytes):
            return
        if upkeep.is_busy:
            if dead >= DEAD_SHARE_SLOWED * live:
                upkeep.wait(steps_s)
        elif not is_large(self.registry.catalogue.counts()):
            self.compact()
        elif self.registry.version >= self._compact_from:
            self._compact_from = self.registry.version + dead // 4
            upkeep.start(self._compaction(self._copy(), self.next_index()), self.reader)

    def _copy(self) -> TableCopy:
        self._dead_bytes.copy_started()
        return TableCopy(self.registry, self.ids, self.sources, self._new_store(self._room_rows))

    def _compaction(self, copy: TableCopy, index: NextIndex | None) -> Job:
        copy.fill()
        if index is not None:
            index.prepare(copy.reader, copy.counts, copy.version)
        yield
        registry = self.registry
        replaced: list[Any] = []
        old, old_ids, cutover = registry.catalogue, self.ids, copy.begin(registry)
        try:
            while not copy.catch_up(self.ids, self.sources) or (
                index is not None and not index.catch_up(copy.counts, registry.version)
            ):
                yield
            yield from self._swap(copy, cutover, index, replaced)
        finally:
            cutover.give_up()
        # Freeing everything at once would be the longest pause of all.
        for first in range(0, len(old_ids), IDS_AT_ONCE):
            old_ids[first : first + IDS_AT_ONCE] = None
            yield
        pools = [replaced, *old.take_dictionaries()]
        while pools:
            free_some(pools)
            yield

    def _swap(
        self, copy: TableCopy, cutover: CatalogueCutover, index: NextIndex | None, replaced: list[Any]
    ) -> Job:
        """Switch to a copy that has caught up, then renumber the ids in steps."""
        registry, old, epoch = self.registry, self.registry.catalogue, self.epoch
        try:
            registry.finish_move(cutover)
            # No call from here to the epoch, so no signal handler can run in between.
            self.reader, self.ids, self.sources = copy.reader, copy.ids, copy.sources
            self._row_count, self.epoch = copy.counts.rows, epoch + 1
            self._dead_bytes.moved()
            if index is not None:
                replaced += index.install()
            yield
            while registry.renumber_some(RENUMBERED_BUCKETS):
                yield
        except GeneratorExit:
            raise
        except BaseException:  # only Ctrl-C is deferred; a time limit, for example, is not
            if self.epoch == epoch:
                registry.catalogue = old
            self._go_back(self._mark())
            raise

    @interrupt_deferred()
    def _grow(self) -> None:
        """Move to a larger catalogue."""
        store = self._new_store(self._room_rows * ROOM_FACTOR)
        self.upkeep.drop()
        moved = self.registry.catalogue.moved_to(store)
        reader = CatalogueReader.beside(moved)
        self.registry.switch_to(moved)
        self.reader = reader
        self._room_rows *= ROOM_FACTOR

    def _mark(self) -> _Mark:
        registry = self.registry
        return tuple.__new__(
            _Mark, (registry.catalogue.counts(), registry.version, registry.staging.next_handle)
        )

    def _new_registry(self, catalogue: CatalogueWriter, limits: Limits) -> Registry:
        registry, table = Registry(catalogue, self.schema, limits), weakref.proxy(self)
        registry.expression_of = lambda row: table.sources.take([row])[0]
        return registry

    def _new_store(self, room_rows: int) -> CatalogueStore:
        try:
            return CatalogueStore.private(rows_for(self.live_max), room_rows)
        except SegmentError as error:
            error.remedy = f"{error.remedy} An Engine with a smaller rows_max reserves less."
            raise

    def _may_lack_predicates(self, items: Sequence[Any]) -> bool:
        """Return whether the items, judged by their size, may fill a pool of predicates that can grow."""
        catalogue = self.registry.catalogue
        size_bytes = sum([len(item.expr) for item in items if type(item) is ChangeItem])
        expected = min(size_bytes // PREDICATE_BYTES, RULE_PREDICATES_MAX * len(items))
        if catalogue.counts().predicates + expected <= catalogue.capacity.predicates:
            return False
        return catalogue.capacity.predicates < capacity_for(rows_for(self.live_max)).predicates

    def _needs_growth(self, error: BaseException | None) -> bool:
        """Return whether a pool is full that has not reached its final size."""
        if not _is_pool_full(error):
            return False
        final_size: int = getattr(capacity_for(rows_for(self.live_max)), error.fields["pool"])
        return bool(error.limit < final_size)

    def _set_remedy(self, error: BaseException) -> None:
        if _is_capacity(error):
            setting = "rows_max" if self.live_max < self.limits.subscriptions_max else "subscriptions_max"
            error.remedy = f"Unsubscribe some, or create the Engine with a larger {setting}."

    @interrupt_deferred()
    def _recover(self, mark: _Mark, changes: list[Change]) -> None:
        """Go back to `mark`, then repeat the `changes` that were interrupted.

        Deferring Ctrl-C instead would add two system calls to every change.
        """
        self.upkeep.drop()
        self._go_back(mark)
        for change in changes:  # one by one, because a replay skips superseded changes
            self.restore([change])

    @interrupt_deferred()
    def _go_back(self, mark: _Mark) -> None:
        """Put the table as it was at `mark` in a new catalogue and registry."""
        counts, version, next_handle = mark
        old, rows = self.registry, live_rows(self.reader.columns, counts.rows, version)
        ids, sources = self.ids[rows], Sources(self.sources.each(rows))
        store = self._new_store(self._room_rows)
        copied, numbers = copy_live_rows(self.reader.columns, counts, version, store)
        reader = CatalogueReader.of(CatalogueWriter(store))
        attributes = {reader.attribute_name(number): number for number in range(copied.attributes)}
        catalogue = CatalogueWriter(store, copied, attributes)
        catalogue.know_predicates(compress(old.catalogue.predicates, (numbers.predicates != GONE).tolist()))
        catalogue.know_owners(copied.owners)
        registry = self._new_registry(catalogue, old.limits)
        registry.linter.real_clock = old.linter.real_clock
        # An engine never reads the versions of rows, and consecutive ones take no memory.
        registry.adopt_rows(ids.tolist(), old.details, np.arange(1, len(rows) + 1))
        registry.start_at(version, next_handle)
        self.registry, self.reader = registry, CatalogueReader.beside(catalogue)
        self.ids, self.sources, self._row_count = ids, sources, len(rows)
        self.epoch += 1
        _free(old)

    def _record(self, changes: list[Change]) -> None:
        row = self._row_count
        if row + len(changes) > len(self.ids):
            make_room(self.ids, row + len(changes))
        for change in changes:
            if change.expression is not None:
                self.ids[row] = change.subscription_id
                self.sources.append(change.expression)
                row += 1
        self._row_count = row


def _free(registry: Registry) -> None:
    """Break the cycle between a registry and its staging area, which would keep the catalogue mapped."""
    live_count = registry.live_count  # `len(engine)` takes no lock, and may be about to read it
    registry.__dict__ = {"live_count": live_count}


def _is_pool_full(error: BaseException | None) -> TypeGuard[LimitError]:
    """Distinguish a full pool, which a few large dead rows can cause, from too many live rows."""
    return _is_capacity(error) and "pool" in error.fields


def _is_capacity(error: BaseException | None) -> TypeGuard[LimitError]:
    return isinstance(error, LimitError) and error.fields.get("limit_name") == "subscriptions_max"
