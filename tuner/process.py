"""The tuner process: samples live events and builds layouts at low priority.

Run as ``python -m pubsub_cluster.tuner.process``. It reads the catalogue and batches from shared memory and
writes new segments. The coordinator owns those segments and decides when to activate them.
"""

import argparse
import contextlib
import functools
import logging
import math
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import zmq

from pubsub_cluster.base.collector import claim_process
from pubsub_cluster.base.deadline import OutOfTime, TimeSlice
from pubsub_cluster.base.errors import ClusterError, PubSubError
from pubsub_cluster.base.limits import INT64_MAX, Limits
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.health.feeds.checks import FeedChecks
from pubsub_cluster.health.feeds.messages import CheckFeeds
from pubsub_cluster.language.readings import source_name
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Buffer, Payload, check_payload, decode_payload
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.protocol.batch.slicing import slice_payload
from pubsub_cluster.protocol.batch.tenants import TENANTS_FIELD, event_tenants
from pubsub_cluster.shm.buffers.slab import SlabReader
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.store import rows_for
from pubsub_cluster.shm.index.layout import is_worth_preparing, layout_lengths, move_layout
from pubsub_cluster.shm.segments.owner import Owner, unlink_segment
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import configure_logging
from pubsub_cluster.system.memory import collection_paused, release_memory, use_one_heap
from pubsub_cluster.system.process import (
    DEFAULT_SLICE_US,
    leave,
    run_at_low_priority,
    set_time_slice,
    tie_to_parent,
)
from pubsub_cluster.tuner import messages as wire
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.deferred_release import HeldSegments
from pubsub_cluster.tuner.epochs import Catalogues, write_epoch
from pubsub_cluster.tuner.model.constants import (
    DEFAULT_CONSTANTS,
    CostConstants,
    Measurement,
)
from pubsub_cluster.tuner.multicast.builder import form_group_map
from pubsub_cluster.tuner.planner.live import LiveTables, decision_record
from pubsub_cluster.tuner.report import summarise
from pubsub_cluster.tuner.self_check import check_event
from pubsub_cluster.tuner.statistics.feed_turns import FeedTurns
from pubsub_cluster.tuner.statistics.frequencies import Frequencies
from pubsub_cluster.tuner.statistics.frequencies_file import read_frequencies
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.tuner.statistics.selectivity import EventSample

HEARTBEAT_S = 1.0
CHECKED_EVENTS_MAX = 32  # of each sampled batch, by `FeedChecks` and `FeedTurns`
CHECK_S_MAX = 1.0  # a self-check with slower patterns is skipped
MEASURE_AFTER_S = 3.0  # leaves the machine to the workers while they start
MEASURE_FROM_CLAUSES = 2_000  # fewer are as fast by the default constants, and measuring takes seconds
MEASURED_FROM_CLAUSES = 50_000  # a larger build waits for the constants, but not for long
MEASURE_WAIT_S_MAX = 10.0
log = logging.getLogger("pubsub_cluster.tuner")


class TunerLoop:
    """The tuner's message loop.

    Parameters
    ----------
    endpoint : str
        Where the coordinator listens for its processes.
    """

    def __init__(self, endpoint: str) -> None:
        self._context = zmq.Context()
        self._socket = self._context.socket(zmq.DEALER)
        self._socket.setsockopt(zmq.LINGER, 0)
        self._socket.setsockopt(zmq.IDENTITY, f"t.{os.getpid()}".encode())
        self._socket.connect(endpoint)
        self._measure_at_s = time.monotonic() + MEASURE_AFTER_S
        self._is_worth_measuring = False
        self._measurement: Measurement | None = None
        self._constants: CostConstants | None = None
        self._random = np.random.default_rng()
        self._tune = wire.Tune(wire.Thresholds())
        self._imported: Frequencies | None = None
        self._import_error = ""
        self._held = HeldSegments()
        self._feeds, self._turns = FeedChecks(), FeedTurns()
        self._logged: set[tuple[str, type]] = set()

    def run(self) -> int:
        """Handle messages until shutdown."""
        self._send(wire.TunerHello(os.getpid()))
        while True:
            is_idle = not self._socket.poll(int(HEARTBEAT_S * 1_000))
            self._measure()
            self._release_segments(time.monotonic())
            if is_idle:
                self._send(wire.TunerHeartbeat())
                continue
            if not self._handle(wire.decode_to_tuner(self._socket.recv())):
                self._context.destroy(linger=0)
                return 0

    @fault_point("tuner.message")
    def _handle(self, message: wire.ToTuner) -> bool:
        """Handle one message; return False on shutdown."""
        match message:
            case wire.TunerSetup():
                self._configure(message)
            case wire.SchemaExtended(schema):
                self._schema = self._events.schema = Schema.from_json(schema)
            case wire.Sample():
                run_at_low_priority(functools.partial(self._sample, message))
            case wire.SampleReports(reports):
                run_at_low_priority(functools.partial(self._sample_reports, reports))
            case CheckFeeds():
                run_at_low_priority(functools.partial(self._check_feeds, message))
            case wire.Tune():
                self._apply_settings(message)
            case wire.BuildLayout():
                self._release_segments(math.inf)  # free memory for the new generation
                # Not in the low-priority thread: the subprocess would inherit its priority and die with it.
                self._wait_for_constants(CatalogueCounts(*message.counts).clauses)
                if message.can_wait:
                    run_at_low_priority(functools.partial(self._build, message))
                else:
                    self._build(message)
                run_at_low_priority(release_memory)
            case wire.FormGroups():
                run_at_low_priority(functools.partial(self._form_groups, message))
                run_at_low_priority(release_memory)
            case wire.DropSegment(segment):
                self._held.drop(segment)
            case wire.TunerShutdown():
                return False
        return True

    def _release_segments(self, now_s: float) -> None:
        """Release the segments that are due."""

        def free(names: list[str]) -> None:
            for name in names:
                self._catalogues.drop(name)
                self._feeds.drop(name)
                self._held.release(name)
            release_memory()

        if over := self._held.over(now_s):
            run_at_low_priority(functools.partial(free, over))

    def _configure(self, setup: wire.TunerSetup) -> None:
        self._setup = setup
        self._limits = Limits(**setup.limits)
        self._schema = Schema.from_json(setup.schema)
        self._catalogues = Catalogues()
        self._slab = SlabReader.attach(setup.slab_segment)
        self._owner = Owner(setup.cluster_id, setup.owner_pid, setup.owner_start_ticks)
        self._events: PayloadSample = PayloadSample(self._schema, self._limits)
        self._live, self._live_over = LiveTables(), ""
        self._send(wire.TunerReady())

    def _apply_settings(self, tune: wire.Tune) -> None:
        if tune.statistics != self._tune.statistics:
            self._imported, self._import_error = None, ""
            if tune.statistics is not None:
                try:
                    self._imported = read_frequencies(Path(tune.statistics)).frequencies
                except PubSubError as error:
                    log.warning("cannot read imported statistics, using sampled events: %s", error)
                    self._import_error = str(error)
            self._live = LiveTables()  # new statistics need a new choice of tables
        self._tune = tune

    @contextlib.contextmanager
    def _observing(self, what: str) -> Iterator[None]:
        """Survive a fault in a look at events. The same events would end every new tuner too."""
        try:
            yield
        except PubSubError as error:
            log.warning("%s failed: %s", what, error)
        except Exception as error:
            if (what, type(error)) not in self._logged:
                self._logged.add((what, type(error)))
                log.exception("%s failed; further such failures are not logged", what)

    @fault_point("tuner.sample")
    def _sample(self, lent: wire.Sample) -> None:
        event_count, checked_rows, cpu_s = 0, 0, 0.0
        differences: list[wire.Difference] = []
        with self._observing("sampling a batch"):
            header, buffers = self._slab.read(lent.chunk_idx)
            event_count = self._take(header, buffers)
            if lent.check is not None:
                started_s = time.thread_time()
                with TimeSlice(CHECK_S_MAX), contextlib.suppress(OutOfTime):
                    checked_rows, differences = self._check(Payload(header, list(buffers), {}), lent.check)
                cpu_s = time.thread_time() - started_s
        held_count = self._events.event_count
        taken = lent.chunk_idx, event_count, held_count, checked_rows, differences, cpu_s
        self._send(wire.SampleTaken(*taken, self._feeds.has_doubts))

    def _take(self, header: Mapping[str, Any], buffers: Sequence[Buffer]) -> int:
        """Add events of a payload to the sample; return how many."""
        if count := self._events.add(header, buffers):
            newest, now_s = list(self._events.newest(CHECKED_EVENTS_MAX)), time.monotonic()
            for observer in self._feeds, self._turns:
                with self._observing(type(observer).__name__):
                    observer.observe(newest, now_s)
        return count

    def _check_feeds(self, request: CheckFeeds) -> None:
        try:
            catalogue = self._catalogues.of(request.catalogue_segment)
        except PubSubError:  # a compaction has replaced it, and the next request names the new one
            return
        with self._observing("checking the feeds"):
            self._send(self._feeds.find(catalogue, request, time.monotonic()))

    def _sample_reports(self, reports: list[wire.ReaderReport]) -> None:
        event_count = 0
        for report in reports:
            if report.events is None:
                continue
            header, buffers = report.events
            with self._observing("sampling a reader's events"):
                check_payload(header, buffers, self._limits)
                tenants = [report.tenant_key], [header["event_count"]]
                event_count += self._take({**header, TENANTS_FIELD: tenants}, buffers)
        self._send(wire.ReportsTaken(event_count, self._events.event_count, self._feeds.has_doubts))

    def _check(self, payload: Payload, check: wire.Check) -> tuple[int, list[wire.Difference]]:
        header, buffers, _ = slice_payload(payload, check.event_idx, check.event_idx + 1)
        raw = decode_payload(header, buffers, self._schema, self._limits)
        if raw.refused:
            return 0, []
        catalogue = self._catalogues.of(check.catalogue_segment)
        (values,) = exact_values(header, buffers, [0], self._schema, self._limits)

        values[TENANT_ATTRIBUTE] = (int(event_tenants(payload.header)[check.event_idx]),)
        return check_event(catalogue, values, check, self._random)

    @fault_point("tuner.fold")
    @collection_paused()
    def _build(self, request: wire.BuildLayout) -> None:
        started_s, cpu_started_s = time.perf_counter(), time.process_time()
        made: list[str] = []  # segments of a new epoch
        try:
            catalogue, counts = self._source(request, made)
            catalogue = catalogue.remembering()
            self._live.thresholds, self._live.frozen = self._tune.thresholds, self._tune.frozen
            arrays = build_layout(
                catalogue,
                counts,
                request.version,
                self._sample_for(catalogue, counts) if self._imported is None else self._imported,
                request.generation,
                partition_count=self._setup.partition_count,
                configuration=functools.partial(
                    self._live.configure, has_drifted=request.has_drifted, is_asked=request.is_asked
                ),
                constants=self._constants,
                now_us=request.now_us,
                horizon_us=request.horizon_us,
            )
            if request.has_drifted or self._live.has_dropped:
                self._turns.remember_left_feed()
            if is_worth_preparing(arrays, catalogue):
                # Imported only now, because it loads Numba.
                from pubsub_cluster.workers.matching.prepared import with_prepared

                arrays = with_prepared(catalogue, arrays)
            built_s = time.perf_counter()
            cost: list[float] = arrays.partition_cost.tolist()
            constants = self._constants or DEFAULT_CONSTANTS
            summary = summarise(arrays, catalogue.attribute_name)
            if arrays.complete_until_us < INT64_MAX:
                summary["complete_until_us"] = arrays.complete_until_us
            columns, lengths = list(arrays), layout_lengths(arrays)
            del arrays
            segment = move_layout(columns, lengths, request.generation, self._owner)
            summary |= {
                "constants": constants._asdict(),
                "constants_measured": self._constants is not None,
                "tables_chosen_anew": self._live.reason,
                "thresholds_unused": self._live.choice.why_unfollowed if self._live.choice else "",
                "decisions": [decision_record(one, catalogue.attribute_name) for one in self._live.decisions],
                **self._known_events(),
                "build_ms": round((built_s - started_s) * 1_000),
                "build_cpu_ms": round((time.process_time() - cpu_started_s) * 1_000),
                "write_ms": round((time.perf_counter() - built_s) * 1_000),
            }
        except Exception as error:  # the active generation stays; the coordinator records why
            log.exception("generation %d could not be built", request.generation)
            for name in made:
                unlink_segment(name)
                self._catalogues.drop(name)
            shown = (
                error
                if isinstance(error, PubSubError)
                else ClusterError("the build failed", seen=repr(error))
            )
            self._live = LiveTables()  # discard state that may be half updated
            self._send(wire.BuildFailed(request.generation, shown.to_dict()))
            return
        name = segment.name
        segment.close()
        self._held.hold(name)
        built = (request.generation, name, tuple(counts), request.version, cost, summary)
        self._send(wire.Built(*built, *made))

    def _form_groups(self, request: wire.FormGroups) -> None:
        try:
            catalogue = self._catalogues.of(request.catalogue_segment)
            sample = self._events.decoded(catalogue, CatalogueCounts(*request.counts))
            segment, summary = form_group_map(catalogue, request, sample.events(), self._owner)
        except Exception as error:
            log.exception("no groups were formed")
            shown = (
                error
                if isinstance(error, PubSubError)
                else ClusterError("groups could not be formed", seen=repr(error))
            )
            self._send(wire.GroupsFailed(request.number, shown.to_dict()))
            return
        self._send(wire.GroupsFormed(request.number, segment, summary))

    def _known_events(self) -> dict[str, Any]:
        """Describe the source of the statistics for the build summary."""
        if self._imported is None:
            error = {"statistics_error": self._import_error} if self._import_error else {}
            return {"statistics": "sampled", "sampled_events": self._events.event_count, **error}
        return {"statistics": "imported", "sampled_events": self._imported.event_count}

    def _source(self, request: wire.BuildLayout, made: list[str]) -> tuple[CatalogueReader, CatalogueCounts]:
        """Return what the generation is built from; the names of segments of a new epoch go to `made`."""
        catalogue, counts = self._catalogues.of(request.catalogue_segment), CatalogueCounts(*request.counts)
        if self._live_over != request.catalogue_segment:
            self._live, self._live_over = LiveTables(), request.catalogue_segment
        if not request.epoch:
            return catalogue, counts
        rows_max, moment = rows_for(self._limits.subscriptions_max), (request.version, request.now_us)
        epoch = write_epoch(catalogue, counts, moment, rows_max, request.epoch, self._owner)
        made += [epoch.catalogue_segment, epoch.moved_segment]
        self._catalogues.add(epoch)
        # Compaction renumbers clauses, so only the choice of tables carries over.
        self._live = self._live.after_epoch(counts.clauses)
        self._live_over = epoch.catalogue_segment
        return epoch.reader, epoch.counts

    def _sample_for(self, catalogue: CatalogueReader, counts: CatalogueCounts) -> EventSample:
        """Return the events that a build is for: the current ones, and those of feeds that take turns."""
        names = {source_name(catalogue.attribute_name(at)) for at in range(counts.attributes)}
        feeds = [self._events, *self._turns.begin_build(self._events, names, time.monotonic())]
        samples = [feed.decoded(catalogue, counts) for feed in feeds]
        return samples[0] if len(samples) == 1 else EventSample.mixed(samples)

    def _measure(self) -> None:
        """Start or poll the background cost measurement, and report its result."""
        if self._constants is not None or time.monotonic() < self._measure_at_s:
            return
        if self._measurement is not None:
            if self._measurement.is_done():
                self._finish_measurement(self._measurement)
        elif self._is_worth_measuring:
            self._measurement = Measurement()

    def _finish_measurement(self, measurement: Measurement) -> None:
        self._constants = measurement.result()
        self._send(wire.Measured(self._constants._asdict()))

    def _wait_for_constants(self, clause_count: int) -> None:
        """Before a large build, wait a bounded time for the measured constants."""
        self._is_worth_measuring |= clause_count >= MEASURE_FROM_CLAUSES
        if self._constants is None and clause_count >= MEASURED_FROM_CLAUSES:
            self._measurement = self._measurement or Measurement()
            if self._measurement.is_done(MEASURE_WAIT_S_MAX):
                self._finish_measurement(self._measurement)

    @fault_point("tuner.send")
    def _send(self, message: wire.FromTuner) -> None:
        self._socket.send(wire.encode(message))


def main(argv: list[str] | None = None) -> int:
    """Run the tuner until shutdown or until the coordinator dies."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.tuner.process")
    parser.add_argument("--endpoint", required=True)
    parser.add_argument("--parent", type=int, required=True)
    options = parser.parse_args(argv)
    tie_to_parent(options.parent)
    claim_process()
    use_one_heap()
    set_time_slice(DEFAULT_SLICE_US)  # do not inherit the short time slices of the parent
    configure_logging("tuner")
    return TunerLoop(options.endpoint).run()


if __name__ == "__main__":
    leave(main())
