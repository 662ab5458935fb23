"""The in-process matching engine, used by workers, `Engine`, benchmarks and one-shot commands.

A batch is bound to a generation and to catalogue counts. The layout matches the generation's rows in this
shard's partitions, and the delta matches later rows below the counts. The result may include removed or
expired rows, which `visibility` drops. A row can match in several shards, so the caller deduplicates when
merging them.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.base.deadline import check_deadline, check_matches
from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch.payload import Buffer
from pubsub_cluster.protocol.batch.raw_batch import RawBatch
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.index.layout import LayoutView, empty_layout, frozen
from pubsub_cluster.workers.checks.checker import Checker
from pubsub_cluster.workers.checks.computed import ComputedAttributes
from pubsub_cluster.workers.checks.confirmer import Confirmer
from pubsub_cluster.workers.delta.index import DeltaIndex
from pubsub_cluster.workers.delta.keyed import KeyedRows, can_be_keyed
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.dense import ColumnReader
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.kernels._jit import FixedSignature, compile_cooperatively
from pubsub_cluster.workers.kernels.delta import bitmaps as delta_kernels
from pubsub_cluster.workers.kernels.matching.visible import ORDERED_MAX
from pubsub_cluster.workers.matching.costs import CostScan, MeasuredCosts
from pubsub_cluster.workers.matching.layout_index import LayoutIndex, Observation
from pubsub_cluster.workers.matching.single_event import SingleEventMatcher, delta_share
from pubsub_cluster.workers.matching.warm_up import one_event, warm_up_encoder
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.hits import STEP_NAME, TooManyHits
from pubsub_cluster.workers.strings.words.search import warm_up_words

EMPTY_GENERATION = 0
TAKEN_MAX = 2_048
"""`take` starts sooner than a kernel, but first widens its indices."""

_NONE = frozen(np.zeros(0, np.int32))
_merge_pairs = FixedSignature(delta_kernels.merge_pairs)


class MatchResult(NamedTuple):
    """Matches of a batch.

    Attributes
    ----------
    event_offsets : int64[n+1]
    rows : int32[event_offsets[n]]
        Catalogue rows, event by event, in no more order than `MatchEngine.ordered_below` promises.
    delta_us : int
        Time that the delta took, with its candidates' share of the checks.
    """

    event_offsets: I8
    rows: I4
    delta_us: int = 0


class _Generation(NamedTuple):
    base: LayoutIndex
    delta: DeltaIndex
    base_rows: int
    confirmer: Confirmer


def _sort_long_lists(start: I8, layout_rows: I4) -> None:
    """Sort each event's many matches in place. A layout numbers its rows by handle, so no handle is read."""
    events = (start[1:] - start[:-1] > ORDERED_MAX).nonzero()[0]
    if len(events):
        for first, stop in zip(start[events].tolist(), start[events + 1].tolist(), strict=True):
            layout_rows[first:stop].sort()


class MatchEngine:
    """Matches batches against attached layouts and the catalogue's newer rows; one thread at a time.

    Parameters
    ----------
    catalogue : CatalogueReader
    schema : Schema
        Used by `read`. If it has event types, an extension of it may later be assigned to `schema`.
    limits : Limits
    """

    def __init__(
        self, catalogue: CatalogueReader, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS
    ) -> None:
        self.schema = schema
        self._catalogue = catalogue
        self._limits = limits
        self._names = NameTable(schema, limits)
        self._column_reader = ColumnReader(schema, limits)
        self._scanners: WeakKeyDictionary[CatalogueReader, Scanner] = WeakKeyDictionary()
        # Cached by `read_one`: looking them up again costs an eighth of an event's matching time.
        self._one_scanner = Scanner(self._names)
        self._one_counts: CatalogueCounts | None = None
        self._one_catalogue: CatalogueReader | None = None
        self._one_batch: EventBatch | None = None
        self._generations: dict[int, _Generation] = {}
        self._attach(catalogue, EMPTY_GENERATION, empty_layout(), 0, None)

    def attach_layout(
        self,
        generation: int,
        layout: LayoutView,
        base_counts: CatalogueCounts | None = None,
        partition_mine: U1 | None = None,
        catalogue: CatalogueReader | None = None,
    ) -> None:
        """Attach a layout as `generation`. Generation 0, the empty layout, is attached from the start.

        `base_counts` is the part of the catalogue that it covers, by default `layout.counts`.
        `partition_mine` has a 1 for each partition to match, by default all. `catalogue` defaults to the last
        one attached.
        """
        self._catalogue, self._one_counts = catalogue or self._catalogue, None
        self._attach(self._catalogue, generation, layout, (base_counts or layout.counts).rows, partition_mine)

    def layout(self, generation: int) -> LayoutView | None:
        """Return an attached layout; None for an unknown generation."""
        known = self._generations.get(generation)
        return None if known is None else known.base.layout

    def generation_at(self, generation: int, now_us: int) -> int:
        """Return the generation to match with at some time: as a rule, the given one.

        A layout that lacks distant rows is replaced long before they begin. If that has not happened, as
        after a jump of the clock, all rows are matched as a delta.
        """
        known = self._generations.get(generation)
        if known is None or now_us < known.base.complete_until_us:
            return generation
        if ~generation not in self._generations:
            self._attach(known.confirmer.checker.catalogue, ~generation, empty_layout(), 0, None)
        return ~generation

    def ordered_below(self, generation: int) -> int:
        """Return the row below which an event's matches come first and, unless they are few, by handle."""
        return self._generations[generation].base_rows

    def drop_layout(self, generation: int) -> None:
        """Detach a layout, if it is attached."""
        self._generations.pop(generation, None)
        self._generations.pop(~generation, None)
        self._one_counts = self._one_catalogue = None  # the catalogue may be unmapped next

    def prepare(
        self,
        generation: int,
        counts: CatalogueCounts,
        shard_idx: int,
        shard_count: int,
        version: int,
        rows_max: int,
    ) -> bool:
        """Index up to `rows_max` delta rows ahead of time; return whether the delta has reached `counts`.

        The other arguments are as for `match_batch`.
        """
        delta = self._generations[generation].delta
        return delta.prepare(counts.rows, (shard_idx, shard_count), version, rows_max)

    def catch_up(self, generation: int, row_count: int, shard: tuple[int, int], version: int) -> None:
        """Index a generation's new rows while no events arrive; see `DeltaIndex.catch_up`."""
        self._generations[generation].delta.catch_up(row_count, shard, version)

    def index_backlog(self, generation: int, row_count: int, shard: tuple[int, int], version: int) -> None:
        """Index all of a generation's new rows, unless they are few."""
        self._generations[generation].delta.index_backlog(row_count, shard, version)

    def indexed_rows(self, generation: int) -> int:
        """Return how many rows a generation has indexed; that may be more than a batch can see."""
        return self._generations[generation].delta.row_stop

    def read(
        self,
        header: Mapping[str, Any],
        buffers: Sequence[Buffer],
        counts: CatalogueCounts,
        catalogue: CatalogueReader | None = None,
    ) -> EventBatch:
        """Return the events of a checked payload, for `match_batch`; valid until the next read.

        The batch has the attributes and readings that `catalogue`, by default the last one attached, names
        at the `counts` that it will be matched at.
        """
        scanner = self._scanner(counts, catalogue or self._catalogue)
        return EventBatch(
            header, buffers, scanner.names, self.schema, self._limits, self._column_reader, scanner
        )

    def read_one(
        self,
        document: bytes,
        batch_format: str,
        counts: CatalogueCounts,
        catalogue: CatalogueReader | None = None,
    ) -> EventBatch:
        """As `read`, for one ``json`` or ``msgpack`` document."""
        scanner, batch = self._one_scanner, self._one_batch
        is_known = self._one_counts is not None and catalogue is self._one_catalogue
        if not is_known or scanner.names.schema is not self.schema:
            scanner = self._one_scanner = self._scanner(counts, catalogue or self._catalogue)
            self._one_counts, self._one_catalogue = counts, catalogue
        elif counts is not self._one_counts:
            scanner.follow(catalogue or self._catalogue, counts)
            self._one_counts = counts
        flat = scanner.read_one(document, batch_format)
        if batch is not None and batch.flat is flat:
            batch.forget_derived()
        else:
            batch = self._one_batch = EventBatch.of_flat(flat, scanner.names)
        batch.documents = document, scanner.one_offsets, batch_format
        return batch

    def names(self, counts: CatalogueCounts, catalogue: CatalogueReader) -> NameTable:
        """Return the attribute numbers that `read` would use."""
        return self._scanner(counts, catalogue).names

    def encode(self, batch: EventBatch, generation: int) -> EncodedBatch | None:
        """Encode a batch ahead of `match_batch` and return its labels.

        Returns None if the layout is empty, or if the batch has to be matched in parts.
        """
        base, encoded = self._generations[generation].base, None
        if len(base.row_catalogue):
            with suppress(TooManyHits):
                encoded = batch.layout_labels = base.encode(batch)
        return encoded

    def _scanner(self, counts: CatalogueCounts, catalogue: CatalogueReader) -> Scanner:
        if self._names.schema is not self.schema:
            self._names = NameTable(self.schema, self._limits)
            self._scanners.clear()
        scanner = self._scanners.get(catalogue)
        if scanner is None:
            scanner = self._scanners[catalogue] = Scanner(
                NameTable(self.schema, self._limits), wants_all=False
            )
        scanner.follow(catalogue, counts)
        return scanner

    def match(
        self,
        raw: RawBatch,
        generation: int,
        counts: CatalogueCounts,
        shard_idx: int = 0,
        shard_count: int = 1,
        version: int = 0,
    ) -> MatchResult:
        """Match a decoded batch; see `match_batch`."""
        batch = EventBatch.of_raw(raw, self._scanner(counts, self._catalogue).names)
        return self.match_batch(batch, generation, counts, shard_idx, shard_count, version)

    def match_batch(
        self,
        batch: EventBatch,
        generation: int,
        counts: CatalogueCounts,
        shard_idx: int = 0,
        shard_count: int = 1,
        version: int = 0,
        keep: Callable[[MatchResult], MatchResult] | None = None,
    ) -> MatchResult:
        """Match a batch.

        Parameters
        ----------
        batch : EventBatch
            The latest result of `read`, or an already decoded batch.
        generation : int
            An attached layout; 0 is the empty one.
        counts : CatalogueCounts
            Bounds of the catalogue as of the batch; rows from ``counts.rows`` on are not looked at.
        shard_idx, shard_count : int
            This engine's part of the delta; its part of the layout is `partition_mine` of `attach_layout`.
        version : int
            Delta rows removed at this version or before are left out; others may be in the answer.
        keep : callable, optional
            Drops invisible candidates. It runs before the checks, so that these cannot fail the batch.

        Raises
        ------
        ClusterError
            The generation is not attached.
        LimitError
            More matches than ``limits.matches_per_batch_max``.
        """
        known = self._generations.get(generation)
        if known is None:
            raise ClusterError(
                "no layout of this generation is attached", seen=generation, limit=sorted(self._generations)
            )
        how = known, counts, (shard_idx, shard_count), version
        try:
            found = self._candidates(batch, *how)
        except TooManyHits:
            found = self._candidates_in_parts(batch, lambda part: self._candidates(part, *how))
        if keep is not None:
            found = keep(found)
        known.confirmer.meter.event_count += batch.event_count
        if not known.confirmer.is_needed(counts):
            return found
        started_ns, delta_us = time.perf_counter_ns(), found.delta_us
        kept = known.confirmer.confirm(batch, found.event_offsets.copy(), found.rows.astype(np.int64), counts)
        if counts.rows > known.base_rows:
            delta_us += delta_share(time.perf_counter_ns() - started_ns, found.rows, known.base_rows) // 1_000
        return MatchResult(kept.searchsorted(found.event_offsets), found.rows.take(kept), delta_us)

    def _candidates(
        self,
        batch: EventBatch,
        known: _Generation,
        counts: CatalogueCounts,
        shard: tuple[int, int],
        version: int,
    ) -> MatchResult:
        """Return the rows whose clauses hold; checks and deferred predicates are not confirmed yet."""
        base, delta, base_rows, _ = known
        limit = self._limits.matches_per_batch_max
        if not len(base.row_catalogue):
            encoded, found = None, (np.zeros(batch.event_count + 1, np.int64), _NONE)
        elif counts.rows > base_rows:  # newer rows are matched against all labels at once
            encoded = base.encode(batch)
            found = base.match(encoded, limit)
        else:
            encoded, found = None, base.match_batch(batch, limit)
        if len(found[1]) > ORDERED_MAX:
            _sort_long_lists(*found)
        if counts.rows <= base_rows:
            return self._merge(found, base.row_catalogue, (_NONE, _NONE), 0)
        started_ns = time.perf_counter_ns()
        pairs = delta.match(batch, encoded, counts, *shard, version).arrays()
        delta_us = (time.perf_counter_ns() - started_ns) // 1_000
        total = len(found[1]) + len(pairs[0])
        if total > limit:
            raise too_many_matches(total, limit)
        return self._merge(found, base.row_catalogue, pairs, delta_us)

    def _candidates_in_parts(
        self, batch: EventBatch, candidates_of: Callable[[EventBatch], MatchResult]
    ) -> MatchResult:
        """Match as many events at a time as their hits allow."""
        offsets, rows, delta_us = np.zeros(batch.event_count + 1, np.int64), [], 0
        first, step = 0, batch.event_count // 2
        while first < batch.event_count:
            check_deadline(STEP_NAME)
            check_matches(int(offsets[first]))
            stop = min(first + step, batch.event_count)
            try:
                found = candidates_of(batch.part(first, stop))
            except TooManyHits:
                step = (stop - first) // 2
                continue
            offsets[first : stop + 1] = offsets[first] + found.event_offsets
            if (total := int(offsets[stop])) > self._limits.matches_per_batch_max:
                raise too_many_matches(total, self._limits.matches_per_batch_max)
            rows.append(found.rows)
            first, delta_us = stop, delta_us + found.delta_us
        return MatchResult(offsets, np.concatenate(rows), delta_us)

    def single_event_matcher(self, generation: int, shard: tuple[int, int] = (0, 1)) -> SingleEventMatcher:
        """Return the quickest matcher of single events for an attached layout; `shard` is (index, count)."""
        known = self._generations[generation]

        def substitute(now_us: int) -> SingleEventMatcher:
            return self.single_event_matcher(self.generation_at(generation, now_us), shard)

        return SingleEventMatcher(known.confirmer.checker.catalogue, *known, self._limits, shard, substitute)

    def observe(self, batch: EventBatch, generation: int, event_count: int) -> Observation:
        """Count the layout's work for the first `event_count` events of a batch."""
        base = self._generations[generation].base
        try:
            return base.observe(base.encode(batch), event_count)
        except TooManyHits:
            return self.observe(
                batch.part(0, min(event_count, batch.event_count // 2)), generation, event_count
            )

    def costs(self, generation: int, counts: CatalogueCounts, version: int) -> MeasuredCosts:
        """Return what the patterns, comparisons and checks of a generation's live rows have cost so far."""
        return self.cost_scan(generation, counts, version).total()

    def cost_scan(self, generation: int, counts: CatalogueCounts, version: int) -> CostScan:
        """Return the means to compute `costs` in steps."""
        base, delta, _, confirmer = self._generations[generation]
        meters = [confirmer.meter] if base.computed is None else [confirmer.meter, base.computed.meter]
        by_predicate = Spent.chained([base.bits.spent().renumbered(base.layout.bit_catalogue), delta.spent()])
        return CostScan(confirmer.checker.catalogue.columns, counts, version, by_predicate, meters)

    def lookups(self, generation: int) -> list[tuple[str, str, int, str, int]]:
        """Return each attribute's lookup method in an attached layout (see `messages.AttributeLookup`)."""
        return self._generations[generation].base.lookups()

    def warm_up(self) -> None:
        """Compile or load every kernel that `match` will call."""
        compile_cooperatively(self.warm_up_parts())

    def warm_up_parts(self) -> dict[str, Callable[[], None]]:
        """Return the parts of `warm_up`, slowest first.

        Kernels that share helpers are in one part, because each process compiles helpers for itself.
        """
        batch = EventBatch.of_raw(one_event(), self._names)
        base = LayoutIndex(self._catalogue, empty_layout(), np.ones(1, np.uint8))

        def match() -> None:
            base.match(base.encode(batch), 1)
            base.observe(base.encode(batch), 1)

        def match_delta() -> None:
            keyed = KeyedRows(self._catalogue, base.layout, base.lookup)
            DeltaIndex(self._catalogue, 0, self._limits, base.shared_bits, keyed).warm_up(
                batch, base.encode(batch)
            )
            one_pair = frozen(np.zeros(1, np.int32))
            self._merge((np.zeros(2, np.int64), _NONE), base.row_catalogue, (one_pair, one_pair), 0)

        def check() -> None:
            Checker(self._catalogue).warm_up(batch)
            ComputedAttributes(self._catalogue, _NONE, base.lookup.numbers).added_to(
                base.encode(batch), batch
            )
            Confirmer(Checker(self._catalogue), base.deferred, 0).deferred.warm_up(batch, base.layout.counts)

        return {
            "match": match,
            "check": check,
            "encode": warm_up_encoder,
            "delta": match_delta,
            "words": warm_up_words,
        }

    def _attach(
        self,
        catalogue: CatalogueReader,
        generation: int,
        layout: LayoutView,
        base_rows: int,
        partition_mine: U1 | None,
    ) -> None:
        mine = np.ones(len(layout.partition_cost), np.uint8) if partition_mine is None else partition_mine
        base = LayoutIndex(catalogue, layout, mine)
        keyed = KeyedRows(catalogue, layout, base.lookup) if can_be_keyed(layout) else None
        confirmers = (each.confirmer for each in self._generations.values())
        previous = next((each for each in confirmers if each.checker.catalogue is catalogue), None)
        checker = previous.checker if previous else Checker(catalogue)
        confirmer = Confirmer(checker, base.deferred, base_rows, previous)
        delta = DeltaIndex(catalogue, base_rows, self._limits, base.shared_bits, keyed, confirmer.defer)
        self._generations[generation] = _Generation(base, delta, base_rows, confirmer)

    @staticmethod
    def _merge(found: tuple[I8, I4], row_catalogue: I4, pairs: tuple[I4, I4], delta_us: int) -> MatchResult:
        if not len(pairs[0]) and len(found[1]) <= TAKEN_MAX:
            return MatchResult(found[0], row_catalogue.take(found[1]), delta_us)
        offsets = np.zeros(len(found[0]), np.int64)
        rows = np.empty(len(found[1]) + len(pairs[0]), np.int32)
        _merge_pairs((frozen(found[0]), frozen(found[1])), row_catalogue, pairs, offsets, rows)
        return MatchResult(offsets, rows, delta_us)
