"""Prepares a layout for the match kernel, and runs the kernel on batches.

A layout is read-only and shared between processes, but a kernel allocates nothing and needs memory to work
in. `LayoutIndex` therefore holds what one user of a layout needs beside it: the encoder, the kernel's input
tables, and scratch and output buffers. These buffers are reused, so only one thread may use an index at a
time.
"""

import math
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.base.deadline import check_matches, matches_in_slice, outside_slice
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.batch.raw_batch import RawBatch
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.reader import SomePredicates
from pubsub_cluster.shm.index.blob import TABLE_DIRECT, TABLE_INEXACT, code_shifts
from pubsub_cluster.shm.index.layout import COMPUTED, LayoutView, frozen
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.checks.computed import ComputedAttributes
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.encoding.encoder import EncodedBatch, Encoder
from pubsub_cluster.workers.encoding.gate import Gate, LayoutBits
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels._jit import OK, FixedSignature
from pubsub_cluster.workers.kernels.encoding.lookup import Lookup
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.matching import match as match_kernels
from pubsub_cluster.workers.kernels.matching import observe as observe_kernels
from pubsub_cluster.workers.kernels.matching.prefilter import allocate_prefilters
from pubsub_cluster.workers.kernels.tables import (
    CURSOR_AND_EVENTS,
    NO_DIGIT,
    PENDING_MAX,
    SEEN_SIZE,
    TABLE_GROUPS,
    Digits,
    EventFacts,
    MatchTables,
    PendingClusters,
    Probes,
    Scratch,
    Survivors,
    blobs_of,
)
from pubsub_cluster.workers.matching.prepared import Prepared, prepared_for
from pubsub_cluster.workers.strings.bits import TextBits

ROWS_MIN = 4_096
ENTRIES_MIN = 256
OPTIONS_PER_ENTRY = 3
"""A value has one digit by label and two by cell."""

_match_events = FixedSignature(match_kernels.match_events)


class Observation(NamedTuple):
    """The work counted while probing a sample of events.

    Attributes
    ----------
    event_count : int
    work : int64[T + 1, 3]
        Keys probed, clusters met and candidates in them, of each table and then of the slots.
    """

    event_count: int
    work: I8


def match_tables(layout: LayoutView, prepared: Prepared, partition_mine: U1) -> MatchTables:
    """Return what the kernel reads of a layout."""
    groups = {
        name: group(*(frozen(getattr(layout, column)) for column in group._fields))
        for name, group in TABLE_GROUPS.items()
    }
    return MatchTables(
        **groups,
        attribute_table=frozen(layout.attribute_table),
        table_attribute=frozen(np.flatnonzero(np.diff(layout.attribute_table)).astype(np.int32)),
        part_codes=frozen(np.unique(layout.part_code)),
        blobs=blobs_of(frozen(layout.cluster_blob)),
        row_many=frozen(layout.row_many),
        many_max=prepared.many_max,
        has_labels=prepared.has_labels,
        has_fronts=layout.has_fronts,
        label_shift=frozen(code_shifts(np.diff(layout.label_start))),
        is_exact=not (layout.table_mode & TABLE_INEXACT).any(),
        partition_mine=kernel_input(partition_mine, np.uint8),
    )


def match_scratch(layout: LayoutView) -> Scratch:
    """Return clean memory for one kernel thread."""
    attribute_count = len(layout.attribute_catalogue)
    flag = np.zeros(2 * layout.flag_count, np.uint8)
    flag[1::2] = 1
    mark = np.zeros(layout.cluster_entries_max // 8 * 8 + 8, np.uint8)
    pending = [np.zeros(PENDING_MAX, np.int64) for _ in range(6)]
    return Scratch(
        facts=EventFacts(
            np.zeros(attribute_count, np.int32),
            np.zeros(2 * attribute_count, np.int64),
            flag,
            np.zeros(SEEN_SIZE, np.uint8),
        ),
        flag_pair=flag.view(np.uint16),
        digits=Digits(
            np.full(2 * attribute_count, NO_DIGIT, np.int32),
            np.zeros(2 * attribute_count, np.int32),
            np.zeros(2 * attribute_count, np.int32),
            np.zeros(OPTIONS_PER_ENTRY * ENTRIES_MIN, np.int32),
        ),
        cursor=np.zeros(CURSOR_AND_EVENTS, np.int64),
        event_points=np.zeros(2 * ENTRIES_MIN, np.int32),
        key=np.zeros(PENDING_MAX, np.int64),
        probes=Probes(pending[0], pending[1], pending[2], np.zeros(PENDING_MAX, np.int32), pending[3]),
        clusters=PendingClusters(*pending[4:]),
        kept=Survivors(np.zeros(len(mark) + 1, np.int32), mark, mark.view(np.int64)),
        prefilters=allocate_prefilters(attribute_count, layout.cluster_entries_max),
        row_stamp=untouched_zeros(len(layout.row_catalogue), np.int64),
        program_stamp=untouched_zeros(len(layout.program_row), np.int64),
    )


def _tests_default_tenant(layout: LayoutView, names: list[str]) -> bool:
    """Return whether some rows have the equality of `tuner.model.work.broad_default_rows`."""
    if TENANT_ATTRIBUTE not in names:
        return False
    first, stop = layout.number_start[names.index(TENANT_ATTRIBUTE) :][:2]
    return 0 in layout.number_whole[first:stop]


class LayoutIndex:
    """A layout that batches can be matched against; one thread at a time.

    Parameters
    ----------
    catalogue : CatalogueReader
    layout : LayoutView
    partition_mine : uint8[P]
        1 for each partition to match.
    """

    def __init__(self, catalogue: CatalogueReader, layout: LayoutView, partition_mine: U1) -> None:
        self.layout = layout
        self.row_catalogue = frozen(layout.row_catalogue)
        prepared = prepared_for(catalogue, layout)
        self.deferred = prepared.deferred
        self.bits = TextBits(
            SomePredicates(catalogue, layout.bit_catalogue), prepared.bits, gate=Gate(prepared.gate)
        )
        self.shared_bits = LayoutBits(
            layout.bit_catalogue, prepared.bits.sources, prepared.gate.needs, prepared.bits.compared
        )
        names = [catalogue.attribute_name(int(i)) for i in layout.attribute_catalogue if i != COMPUTED]
        self._encoder = Encoder(layout.spaces, names, self.bits, tables=prepared.lookup)
        self._tests_default_tenant = _tests_default_tenant(layout, names)
        self.computed: ComputedAttributes | None = None
        if len(layout.computed):
            self.computed = ComputedAttributes(catalogue, layout.computed, self.lookup.numbers)
        self._adds_attributes = self._tests_default_tenant or self.computed is not None
        self._tables = match_tables(layout, prepared, partition_mine)
        direct = np.flatnonzero(layout.table_mode & TABLE_DIRECT)
        direct = direct[np.argsort(layout.table_area[direct], kind="stable")]
        self._direct = frozen(layout.table_area[direct]), frozen(direct.astype(np.int32))
        self._all_mine = bool(partition_mine.all())
        self._scratch = match_scratch(layout)
        self._entries_max = ENTRIES_MIN
        self._stamp = 1
        self.complete_until_us = (
            math.inf if layout.complete_until_us == INT64_MAX else layout.complete_until_us
        )
        self._out = np.empty(ROWS_MIN, np.int32)
        self._one_start = np.zeros(2, np.int64)
        self._one_encoded: EncodedBatch | None = None

    @property
    def lookup(self) -> Lookup:
        """How the encoder finds labels."""
        return self._encoder.lookup

    def encode(self, batch: EventBatch | RawBatch) -> EncodedBatch:
        """Encode a batch against the layout's code spaces."""
        if not isinstance(batch, EventBatch):
            if not self._adds_attributes:
                return self._encoder.encode(batch)
            names = NameTable(EMPTY_SCHEMA, DEFAULT_LIMITS)
            names.want(self._encoder.names)
            batch = EventBatch.of_raw(batch, names)
        if self._tests_default_tenant and batch.tenants is None:
            batch.set_tenants(np.zeros(batch.event_count, np.int64))
        encoded: EncodedBatch = batch.layout_labels or self._encoder.encode_batch(batch)
        if self.computed is None or batch.layout_labels:
            return encoded
        return self.computed.added_to(encoded, batch)

    def match(self, encoded: EncodedBatch, rows_max: int, prefetch: bool = True) -> tuple[I8, I4]:
        """Return (start int64[n+1], layout row int32[]); the rows are valid until the next call."""
        start = np.zeros(encoded.event_count + 1, np.int64)
        count = self._match_into(start, encoded, rows_max, prefetch)
        return start, self._out[:count]

    def match_batch(self, batch: EventBatch, rows_max: int) -> tuple[I8, I4]:
        """Encode and match a batch; as `match`."""
        if batch.dense is None or self._adds_attributes:
            return self.match(self.encode(batch), rows_max)
        start = np.zeros(batch.event_count + 1, np.int64)
        first = 0
        for encoded in self._encoder.encode_in_tiles(batch):
            stop = first + encoded.event_count
            self._match_into(start[first : stop + 1], encoded, rows_max)
            first = stop
        return start, self._out[: start[-1]]

    def match_one(self, event: EventBatch, rows_max: int) -> tuple[EncodedBatch, I4, int]:
        """Match a batch of one event; return it encoded, a reused buffer of layout rows, and their count.

        `rows_max` only bounds the buffer's growth: the caller checks the count.
        """
        encoded = self.encode(event) if self._adds_attributes else self._encoder.encode_batch(event)
        if encoded is not self._one_encoded:  # the encoder usually refills the same arrays
            self._reserve(len(encoded.entry_label))
            self._one_tables, self._one_encoded = encoded.tables, encoded
        start, how = self._one_start, (0, self._stamp, True, self._all_mine)
        self._stamp += 1
        status, _ = _match_events.call(self._tables, self._one_tables, self._scratch, how, self._out, start)
        if status != OK:
            self._match_into(start, encoded, rows_max)
        return encoded, self._out, start.item(1)

    def _match_into(self, start: I8, encoded: EncodedBatch, rows_max: int, prefetch: bool = True) -> int:
        """Write rows from ``start[0]`` on, and where those of each event end; return the last end."""
        events = encoded.tables
        self._reserve_for(encoded)
        event = 0
        while True:
            stamp, self._stamp = self._stamp, self._stamp + encoded.event_count
            # Parking a batch for this time would only spend it again, in the fork.
            status, event = outside_slice(
                _match_events,
                self._tables,
                events,
                self._scratch,
                (event, stamp, prefetch, self._all_mine),
                self._out[: matches_in_slice()],
                start,
            )
            if status == OK:
                count = start.item(-1)
                if count > rows_max:
                    raise too_many_matches(count, rows_max)
                return count
            check_matches(len(self._out))
            if len(self._out) > rows_max:
                raise too_many_matches(len(self._out), rows_max)
            self._out = np.concatenate((self._out, np.empty_like(self._out)))

    def observe(self, encoded: EncodedBatch, event_count: int) -> Observation:
        """Count the work for the first `event_count` events."""
        self._reserve_for(encoded)
        work = np.zeros((len(self.layout.table_mode) + 1, observe_kernels.KINDS), np.int64)
        stop = min(event_count, encoded.event_count)
        events = encoded.tables
        observe_kernels.observe_events(
            self._tables, events, self._scratch, stop, self._all_mine, self._direct, work
        )
        return Observation(stop, work)

    def lookups(self) -> list[tuple[str, str, int, str, int]]:
        """Return how the values of each attribute are looked up, for reports."""
        return self._encoder.lookups()

    def _reserve_for(self, encoded: EncodedBatch) -> None:
        """Make sure that the options of the widest event fit."""
        if encoded.entry_start.item(-1) <= self._entries_max:
            return
        if encoded.columns is not None:
            entries_max = len(encoded.columns)
        else:
            start = encoded.entry_start
            entries_max = int((start[1:] - start[:-1]).max(initial=0))  # `np.diff` takes longer than that
        self._reserve(entries_max)

    def _reserve(self, entries_max: int) -> None:
        if entries_max > self._entries_max:
            self._entries_max = 2 * entries_max
            options = np.zeros(OPTIONS_PER_ENTRY * self._entries_max, np.int32)
            digits = self._scratch.digits._replace(option_digit=options)
            event_points = np.zeros(2 * self._entries_max, np.int32)
            self._scratch = self._scratch._replace(digits=digits, event_points=event_points)
