"""Finds the matches of a task, by the method that suits the task's source.

A single event travels in its task and takes a short path on reused buffers. A batch is read from the slab and
matched against the worker's shard. A task can also merge the results of several shards, or test `clear_when`
conditions. The task names its generation, catalogue counts, version and time, so a retry on another worker
finds the same matches. `loop` decides when a task runs, and `results` writes the outcome.
"""

import contextlib
import struct
from collections.abc import Callable, Mapping, Sequence
from time import perf_counter_ns
from typing import Any

import msgspec
import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.deadline import OutOfTime
from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.payload import Buffer, Payload
from pubsub_cluster.protocol.batch.raw_batch import RawBatch
from pubsub_cluster.protocol.batch.slicing import take_payload
from pubsub_cluster.protocol.batch.tenants import TENANTS_FIELD, event_tenants
from pubsub_cluster.shm.buffers.match_runs import trailer_of
from pubsub_cluster.shm.buffers.results import check_match_count
from pubsub_cluster.shm.buffers.slab import SlabReader
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.system.entry_points import engine_plugin
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogue, Catalogues
from pubsub_cluster.workers.chains.grouping import chains_in, chains_of, events_to_match
from pubsub_cluster.workers.chains.ladder import TenantLadder, described, warm_up_ladder
from pubsub_cluster.workers.chains.run_finder import Plan, RunFinder
from pubsub_cluster.workers.clear_when import ClearTester
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.matching.costs import CostScan
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION, MatchEngine
from pubsub_cluster.workers.matching.single_event import SingleEventMatcher
from pubsub_cluster.workers.matching.visible import BatchRun, kernel_limits
from pubsub_cluster.workers.shared_scan import read_scan, warm_up_shared_scan, write_scan
from pubsub_cluster.workers.strings.relevance import PatternUse

OBSERVE_INTERVAL_NS = 1_000_000_000
OBSERVED_EVENTS = 16
_NO_OFFSETS, _NO_ROWS = np.zeros(1, np.int64), np.zeros(0, np.int32)


class Matched(msgspec.Struct, gc=False):
    """The visible matches of a task, by handle; the arrays are valid until the next task.

    Attributes
    ----------
    refused : dict of int to dict
        Errors of refused events.
    base_us, delta_us : int
        Time spent on the layout and on the delta.
    fallback_count : int
        Events that the scanner left to the plain decoder.
    trailer : bytes
        For a task with `Chaining`.
    """

    offsets: I8
    rows: I4 | I8
    refused: dict[int, dict[str, Any]] = {}
    base_us: int = 0
    delta_us: int = 0
    fallback_count: int = 0
    trailer: bytes = b""

    def with_trailer(self, task: wire.Task, plan: Plan, finder: RunFinder, is_compiled: bool) -> Matched:
        """Return the answer to a task that has `Chaining`."""
        assert task.chaining is not None
        if not task.chaining.is_last:
            return msgspec.structs.replace(self, trailer=trailer_of([[one] for one in plan.chains]))
        is_brief, row_count = task.chaining.is_brief and plan.is_useful, CatalogueCounts(*task.counts).rows
        trailer = finder.trailer(plan, self.offsets, self.rows, row_count, is_compiled)
        offsets, rows = (np.zeros_like(self.offsets), _NO_ROWS) if is_brief else (self.offsets, self.rows)
        return msgspec.structs.replace(self, offsets=offsets, rows=rows, trailer=trailer)


class TaskMatcher:
    """Matches tasks against one shard.

    Parameters
    ----------
    setup : Setup
    send : callable
        Sends the coordinator a message before the task has ended.
    catalogues : Catalogues
    """

    def __init__(
        self, setup: wire.Setup, send: Callable[[wire.FromWorker], None], catalogues: Catalogues
    ) -> None:
        self._send = send
        self._shard = setup.shard_idx, setup.shard_count
        self._slab = SlabReader.attach(setup.slab_segment)
        self._scan_slab = SlabReader.attach(setup.slab_segment, writable=setup.shard_count > 1)
        self.catalogues = catalogues
        limits = Limits(**setup.limits)
        self._matches_max = limits.matches_per_batch_max
        reader = self.catalogues.of(EMPTY_GENERATION).reader
        self.engine = _engine(reader, Schema.from_json(setup.schema), kernel_limits(limits), setup.engine)
        self._has_layouts = setup.engine == "layout"
        self._singles: dict[int, SingleEventMatcher] = {}  # by generation
        self._one_offsets = np.zeros(2, np.int64)
        self.counts = CatalogueCounts._make([0] * len(CatalogueCounts._fields))  # of the last task
        self._observe_at_ns = 0
        self._clear_tester = ClearTester(limits)

    def warm_up(self) -> None:
        """Compile or load every kernel."""
        catalogue = self.catalogues.of(EMPTY_GENERATION)
        self.engine.warm_up()
        catalogue.visibility.warm_up()
        catalogue.results.warm_up()
        warm_up_shared_scan()
        warm_up_ladder()
        if self._has_layouts:
            self.engine.single_event_matcher(EMPTY_GENERATION).warm_up()

    def drop(self, generation: int) -> None:
        """Unmap a generation, if it is known."""
        self._singles.pop(generation, None)
        self.engine.drop_layout(generation)
        self.catalogues.drop(generation)

    def match(
        self, task: wire.Task, catalogue: Catalogue, may_send: bool = True, is_large_batch: bool = False
    ) -> Matched:
        """Return a task's matches; raises `LimitError` for too many. A fork must not send."""
        if task.counts != self.counts:  # the scanner knows unchanged counts by their identity
            self.counts = CatalogueCounts(*task.counts)
        source, matched, plan = task.source, None, None
        if type(source) is wire.OneEvent:
            matched = self._match_one(task, source, catalogue)
        elif type(source) is wire.ShardResults:
            matched = Matched(*catalogue.results.merge(source.results, source.event_count))
            plan = None if task.chaining is None else catalogue.runs.plan(chains_in(source.results))
        elif type(source) is wire.ClearTests:
            return Matched(*self._clear_tester.answer(source, self.engine.schema))
        if matched is None:
            matched, plan = self._match_batch(task, catalogue, may_send, is_large_batch)
        check_match_count(len(matched.rows), self._matches_max)
        return matched if plan is None else matched.with_trailer(task, plan, catalogue.runs, is_compiled=True)

    def prepare_for_fork(self, task: wire.Task) -> None:
        """Index a long delta now. Otherwise every fork would, and the result would be lost with it."""
        if self._has_layouts and task.matches_events:
            generation = self.engine.generation_at(task.generation, task.now_us)
            self.engine.index_backlog(generation, self.counts.rows, self._shard, task.version)

    def cost_scan(self, task: wire.Task) -> CostScan | None:
        """Return what each row has cost so far in the task's generation; other matchers measure nothing."""
        if not self._has_layouts:
            return None
        counts = CatalogueCounts(*task.counts)
        self.catalogues.of(task.generation).visibility.tenants.follow(counts.owners)
        return self.engine.cost_scan(task.generation, counts, task.version)

    def patterns(self, task: wire.Task) -> PatternUse:
        """Return the patterns of the visible subscriptions of the task's tenant."""
        reader = self.catalogues.of(task.generation).reader
        indexed_rows = self.engine.indexed_rows(task.generation) if self._has_layouts else 0
        return PatternUse(reader, CatalogueCounts(*task.counts), lambda: self.own_rows(task), indexed_rows)

    def events(self, task: wire.Task) -> RawBatch:
        """Return the values of the task's events that subscriptions read; valid until the next task."""
        reader = self.catalogues.of(task.generation).reader
        return self.engine.read(*payload_of(task, self._slab), CatalogueCounts(*task.counts), reader).raw

    def own_rows(self, task: wire.Task) -> npt.NDArray[np.bool_]:
        """Return for every row whether it is visible and belongs to the task's tenant."""
        catalogue, counts = self.catalogues.of(task.generation), CatalogueCounts(*task.counts)
        tenants = catalogue.visibility.tenants
        tenants.follow(counts.owners)
        is_own = np.isin(tenants.of(np.arange(counts.rows)), event_tenants(payload_of(task, self._slab)[0]))
        return is_own & catalogue.visibility.mask(counts, task.version, task.now_us)

    def has_tenants(self, task: wire.Task) -> bool:
        """Return whether a named tenant has subscriptions, or events in this task."""
        tenants = self.catalogues.of(task.generation).visibility.tenants
        return tenants.follow(0) or TENANTS_FIELD in payload_of(task, self._slab)[0]

    def _match_one(self, task: wire.Task, event: wire.OneEvent, catalogue: Catalogue) -> Matched | None:
        """Match as `Engine.match` does; return None to leave an unusual case to `_match_batch`."""
        counts, started_ns = self.counts, perf_counter_ns()
        if not self._has_layouts or (started_ns >= self._observe_at_ns and task.generation):
            return None
        tenants, key = catalogue.visibility.tenants, event.tenant_key
        has_tenants = tenants.follow(counts.owners) or key
        single = self._singles.get(task.generation)
        if single is None:
            single = self.engine.single_event_matcher(task.generation, self._shard)
            self._singles[task.generation] = single
        batch = self.engine.read_one(event.document, event.format, counts, catalogue.reader)
        started_ns, single.delta_ns = perf_counter_ns(), 0
        try:
            rows = single.match(
                batch, counts, task.version, task.now_us, tenants if has_tenants else None, key
            )
        except EventError, LimitError:
            return None
        self._one_offsets[1] = len(rows)
        delta_us = single.delta_ns // 1_000
        base_us = (perf_counter_ns() - started_ns) // 1_000 - delta_us
        return Matched(self._one_offsets, rows, {}, base_us, delta_us, batch.fallback_count)

    def _match_batch(
        self, task: wire.Task, catalogue: Catalogue, may_send: bool, is_large_batch: bool
    ) -> tuple[Matched, Plan | None]:
        header, buffers = payload_of(task, self._slab)
        has_tenants = catalogue.visibility.tenants.follow(self.counts.owners) or TENANTS_FIELD in header
        run = BatchRun(
            self.engine,
            catalogue.visibility,
            Payload(dict(header), list(buffers), {}),
            task.generation,
            self.counts,
            task.version,
            task.now_us,
            event_tenants(header) if has_tenants else None,
            self._shard,
            catalogue.reader,
        )
        batch = run.read(self._read_scan(task, catalogue.reader) if task.scan is wire.Scan.READ else None)
        refused = {event_idx: error.to_dict() for event_idx, error in batch.refused.items()}
        started_ns = perf_counter_ns()
        if task.scan is wire.Scan.WRITE and may_send:
            self._send(wire.Scanned(task.task_id, self._write_scan(task, batch)))
        plan, event_count, chosen = self._plan(task, catalogue, run, batch), batch.event_count, None
        found = Matched(_NO_OFFSETS, _NO_ROWS, refused, fallback_count=batch.fallback_count)
        if plan is not None and len(some := events_to_match(plan.chains)) < event_count:
            if not len(some):
                found.offsets = np.zeros(event_count + 1, np.int64)
                found.base_us = (perf_counter_ns() - started_ns) // 1_000
                return found, plan
            run.payload, chosen = take_payload(run.payload, some), some
            run.tenants = None if run.tenants is None else run.tenants[some]
            batch = run.read()
        if is_large_batch:
            result = run.match_in_pieces(batch.event_count, self._matches_max, batch.event_count)
        else:
            result = run.match(batch, self._matches_max)
        matched_ns = perf_counter_ns()
        if may_send and not run.was_split and matched_ns >= self._observe_at_ns and task.generation:
            self._observe_at_ns = matched_ns + OBSERVE_INTERVAL_NS
            with contextlib.suppress(OutOfTime):
                self._observe(batch, task.generation)
        found.offsets, found.rows, found.delta_us = result
        found.base_us = (matched_ns - started_ns) // 1_000 - result.delta_us
        if chosen is not None:
            found.offsets = found.offsets[chosen.searchsorted(np.arange(event_count + 1))]
        return found, plan

    def _plan(self, task: wire.Task, catalogue: Catalogue, run: BatchRun, batch: EventBatch) -> Plan | None:
        """Return any chains that a task asks for, with the changes that spare matching their events."""
        if (chaining := task.chaining) is None:
            return None
        events = described(batch)
        chains = chains_of(
            run.payload, chaining.keys, batch.refused, None if events is None else events.shapes
        )
        # Shards must agree on the events to match, and each would have other bases.
        plan = (
            catalogue.runs.plan(chains)
            if chaining.is_last
            else Plan(chains, [None] * (len(chains.bounds) - 1))
        )
        if events is not None and chaining.is_brief and plan.is_useful and self._has_layouts:
            names = {name for key in chaining.keys for name in ((key,) if isinstance(key, str) else key)}
            tenant = 0 if run.tenants is None else run.tenants.item(0)
            if (ladder := catalogue.ladders.get(tenant)) is None or ladder.names != names:
                ladder = TenantLadder(catalogue.reader, catalogue.visibility.tenants, tenant, names)
                catalogue.ladders[tenant] = ladder
            ladder.add_changes(plan, events, (self.counts, task.version, task.now_us))
        return plan

    def _write_scan(self, task: wire.Task, batch: EventBatch) -> bool:
        assert isinstance(task.source, int)
        if batch.scanned is None:
            return False
        encoded = self.engine.encode(batch, task.generation)
        return write_scan(self._scan_slab.space_after(task.source), batch.scanned, batch.names, encoded)

    def _read_scan(self, task: wire.Task, catalogue: CatalogueReader) -> EventBatch:
        assert isinstance(task.source, int)
        names = self.engine.names(self.counts, catalogue)
        flat, encoded = read_scan(self._slab.space_after(task.source), names)
        batch = EventBatch.of_scan(*self._slab.read(task.source), flat, names)
        batch.layout_labels = encoded
        return batch

    def _observe(self, batch: EventBatch, generation: int) -> None:
        """Report the work for a few events. This must precede the reply, which releases the batch's chunk."""
        seen = self.engine.observe(batch, generation, OBSERVED_EVENTS)
        self._send(wire.Observed(generation, seen.event_count, seen.work.reshape(-1).tolist()))


def payload_of(task: wire.Task, slab: SlabReader) -> tuple[Mapping[str, Any], Sequence[Buffer]]:
    """Return the header and the buffers of a task's events."""
    source = task.source
    if isinstance(source, int):
        return slab.read(source)
    if isinstance(source, wire.Events):
        return source.header, source.buffers
    if not isinstance(source, wire.OneEvent):  # it matches no event
        return {"format": "json", "event_count": 0}, [bytes(8), b""]
    offsets = struct.pack("<2q", 0, len(source.document))
    tenants = {TENANTS_FIELD: [[source.tenant_key], [1]]} if source.tenant_key else {}
    return {"format": source.format, "event_count": 1, **tenants}, [offsets, source.document]


def _engine(catalogue: CatalogueReader, schema: Schema, limits: Limits, name: str) -> MatchEngine:
    if name == "layout":
        return MatchEngine(catalogue, schema, limits)
    engine: MatchEngine = engine_plugin().MatcherEngine(catalogue, schema, limits, name)
    return engine
