"""Matches one micro-batch of a stream, and hands the result to the stream's output.

`BatchMatcher` is the stream's ``foreachBatch`` function. Matching happens there, and not in the query's fixed
plan, so that each micro-batch can use the current rules. Spark Connect sends the function to the server, so
it must be picklable.
"""

import logging
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from pubsub_cluster.pipeline.io.listing import Listing, skipping_bad_files
from pubsub_cluster.pipeline.keyed.job import KeyedAlerts
from pubsub_cluster.pipeline.layers import UNUSED_CLEAR_WHEN, Layers
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import EventInput, frame_input, listed_input
from pubsub_cluster.pipeline.matching.job import match_input, needs_of
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.result_rows import (
    ENTRY_COLUMN,
    KEY_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
)
from pubsub_cluster.pipeline.matching.shape import Shape, opens_envelopes
from pubsub_cluster.pipeline.planning import Job, plan_job
from pubsub_cluster.pipeline.rules.following import FollowedSource, Follower
from pubsub_cluster.pipeline.rules.problems import (
    invalid_rules_error,
    left_out_note,
    newly_invalid,
    reject_rows,
)
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.files import Location, locate_table, remove
from pubsub_cluster.pipeline.streaming import scale_out
from pubsub_cluster.pipeline.streaming.files import WatchedFolder
from pubsub_cluster.pipeline.streaming.kept_columns import with_fixed_types
from pubsub_cluster.pipeline.streaming.order import Order
from pubsub_cluster.pipeline.streaming.ownership import query_id
from pubsub_cluster.pipeline.streaming.records import (
    REJECTS_RECORDED_MAX,
    BatchRecord,
    batch_path,
    read_batch,
    summed,
    write_batch,
)
from pubsub_cluster.pipeline.streaming.scale_out import Forwarder
from pubsub_cluster.pipeline.streaming.sinks import Sink
from pubsub_cluster.protocol.envelopes import check_envelope
from pubsub_cluster.readers.options import ReadOptions

log = logging.getLogger("pubsub_cluster.pipeline")


class _InvalidRules(Exception):
    """Ends a micro-batch before it has written anything. Its argument is the list of the rules."""


@dataclass(frozen=True)
class BatchMatcher:
    """The ``foreachBatch`` function. Spark Connect sends it to the server, so it must be picklable there."""

    rules: Follower
    checkpoint: str
    sink: Sink
    files: WatchedFolder | None
    order: Order
    keyed: KeyedAlerts | None
    sync_logs: Callable[[], None]
    event_id: str | None = ID_COLUMN
    json: str | None = None
    at_us: int | None = None
    ids: bool = True
    owners: bool = False
    room_bytes: int | None = None
    tasks: int | None = None
    drop: Collection[str] = ()
    csv: ReadOptions | None = None
    strict: bool = False
    keep: Keep = ()
    metadata: bool = False
    per_event: bool = False
    envelope: str | None = None
    forward_to: RunningCluster | None = None
    skip_invalid_rules: bool = False
    has_rejects: bool = True  # the output has a place for them
    _logged: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        check_envelope(self.envelope)

    @property
    def is_plain(self) -> bool:
        """Whether every match gives a row. Otherwise the whole event counts, as in a cluster."""
        return self.forward_to is None and self.keyed is None

    def needs(self, generation: Layers, id_kind: str | None = None) -> Needs:
        """Return what to read of each event."""
        needs = needs_of(
            generation,
            self.event_id,
            self.drop,
            id_kind,
            keep=self.keep,
            everything=self.forward_to is not None,
            keyed=None if self.keyed is None else self.keyed.settings,
        )
        needs.has_all_columns = self.files is None
        return needs

    def refuses_invalid_rules(self, is_new: bool) -> bool:
        """Return whether they are an error. A stream that has begun must not wait for one user's typo."""
        return not self.skip_invalid_rules and (self.strict or (is_new and not self.has_rejects))

    def check(self, job: Job, is_new: bool) -> None:
        """Raise `CallerError` if such events would fail every micro-batch."""
        events, generation, invalid = job
        events.needs.check_keys(events.columns)
        if not invalid and is_new:
            events.check_columns()
        self._shape(events).result_type(events, generation)

    def chosen_columns(self) -> set[str]:
        """Return the columns of the result that depend on the options."""
        names = {*Shape(self.ids, self.owners, self.metadata, self.per_event).detail_columns}
        names |= {KEY_COLUMN, STATE_COLUMN, SEQUENCE_COLUMN} if self.keyed else set()
        names |= {ENTRY_COLUMN} if self.envelope not in (None, "none") else set()
        return names | {*kept_names(self.keep).values()} | (set() if self.ids else {"generation"})

    def close(self) -> None:
        """End what runs beside the query."""
        if isinstance(self.rules, FollowedSource):
            self.rules.close()

    def __call__(self, batch: DataFrame, batch_id: int) -> None:
        """Match a micro-batch, and record its outcome."""
        begin_s, spark = time.perf_counter(), batch.sparkSession
        at_us = time.time_ns() // 1_000 if self.at_us is None else self.at_us
        checkpoint = locate_table(self.checkpoint, spark)
        self.sync_logs()  # before anything is written that a replay must write again
        is_replay = read_batch(checkpoint, batch_id) is not None
        record, generation, notes = self.rules.begin(spark, checkpoint, batch_id, at_us)
        match = self._match if self.forward_to is None else self._forward
        try:
            record = match(batch, generation, record, checkpoint)
        except _InvalidRules as found:
            if not is_replay:  # or a restart would take the same rules again, and not the corrected ones
                remove(batch_path(checkpoint, batch_id))
            raise invalid_rules_error(*found.args) from None
        if self.is_plain and generation.has_conditions:
            notes += (UNUSED_CLEAR_WHEN,)
        record = record._replace(notes=(*notes, *record.notes))
        for reject in record.rejects:
            log.warning("micro-batch %d, rejected: %s", batch_id, reject)
        self.sync_logs()  # the caller's own operators, such as dropDuplicates, have stored their state
        write_batch(
            checkpoint, record._replace(seconds=round(time.perf_counter() - begin_s, 3), finished=True)
        )

    def _shape(self, events: EventInput) -> Shape:
        entries = opens_envelopes(events, self.envelope)
        return Shape(
            self.ids, self.owners, self.metadata, self.per_event, entries, True, self.keyed is not None
        )

    def _forward(
        self, batch: DataFrame, generation: Layers, record: BatchRecord, checkpoint: Location
    ) -> BatchRecord:
        """Publish the events that match, or all events if a keyed queue needs them."""
        assert self.forward_to is not None
        cluster, job = self.forward_to, f"{query_id(checkpoint)}-{record.batch_id}"
        send = partial(
            self._match,
            generation=generation,
            record=record,
            checkpoint=checkpoint,
            forward=Forwarder(cluster, job, ordered=False),
        )
        if not (isinstance(self.rules, FollowedSource) and self.rules.filters_for_cluster):
            return scale_out.with_filter_warning(send(batch), cluster)
        notes = [scale_out.ALL_EVENTS]
        if not (orders := scale_out.keyed_orders(cluster)):
            done = send(batch)
            if not (orders := scale_out.keyed_orders(cluster)):  # or one was created meanwhile
                return done
            notes.append(scale_out.CREATED_MEANWHILE)
        ordered = batch if self.files else scale_out.in_order(batch, self.order, orders, notes)
        done = send(ordered, forward=Forwarder(cluster, f"{job}-all"), forwards_all=True)
        return scale_out.noted(done, *notes)

    def _match(
        self, batch: DataFrame, generation: Layers, record: BatchRecord, checkpoint: Location, **options: Any
    ) -> BatchRecord:
        def write(read: Callable[[Layers], EventInput]) -> BatchRecord:
            return self._write(plan_job(generation, read), record, checkpoint, **options)

        if self.files is None:
            batch, helpers = (batch, {}) if self.keyed is None else self.keyed.with_order(batch)

            def rows(rules: Layers) -> EventInput:
                needs = self.needs(rules)
                needs.keep |= helpers
                return frame_input(batch, needs, self.json, self.csv)

            return write(rows)
        spark, listing = batch.sparkSession, self.files.arrived(batch)
        id_kind = self.files.id_kind(spark, listing, self.needs(generation), checkpoint)

        def read(listing: Listing, tasks: int | None) -> BatchRecord:
            files = partial(listed_input, spark, tasks=tasks, csv=self.csv)
            return skipping_bad_files(
                listing,
                lambda good: write(lambda rules: files(good, self.needs(rules, id_kind))),
                may_skip_all=True,
            )

        if options.get("forwards_all"):
            return summed(record, [read(one, 1) for one in self.files.one_by_one(batch)])
        return read(listing, self.tasks)

    def _write(self, job: Job, record: BatchRecord, checkpoint: Location, **options: Any) -> BatchRecord:
        events, generation, invalid = job
        events.needs.check_keys(events.columns)
        spark = events.feeds[0].frame.sparkSession
        # Under Connect, the first micro-batch is the first to see the rules.
        if invalid and self.refuses_invalid_rules(is_new=record.batch_id == 0 and is_connect(spark)):
            raise _InvalidRules(invalid)
        if self.files is not None and options.get("forwards_all"):  # Spark would divide a large file
            feeds = [one._replace(frame=one.frame.coalesce(1)) for one in events.feeds]
            events = events._replace(feeds=feeds)
        options |= {"room_bytes": self.room_bytes, "strict": self.strict, "envelope": self.envelope}
        notes = events.warnings + [left_out_note(invalid)] * bool(invalid)
        self._log_changes(notes, record.batch_id)
        if self.keyed is None:
            result = match_input(events, generation, self._shape(events), at_us=record.at_us, **options)
        else:
            result, record = self.keyed.alerts(
                events, generation, self._shape(events), record, checkpoint, **options
            )
            notes += record.notes
            for text in record.notes:
                log.warning("micro-batch %d: %s", record.batch_id, text)
        handles = "handles" if self.per_event else "handle"
        result = result.withMetadata(handles, {})  # no one generation holds for the whole table
        if not self.ids:
            result = result.withColumn("generation", F.lit(generation.generation))
        if self.files is not None and events.needs.keep:
            types = {name: events.kept_types.get(source) for source, name in events.needs.keep.items()}
            result, misfits = with_fixed_types(result, types, checkpoint)
            notes += misfits
        if new := newly_invalid([] if self.skip_invalid_rules else invalid, checkpoint, record.batch_id):
            result = result.union(reject_rows(new, result.schema, events.needs.keep.values(), spark))
        summary = self.sink(result, record.batch_id, checkpoint)
        if self.keyed is not None:
            self.keyed.forget_result(result.sparkSession, checkpoint, record.batch_id)
        summary["rejects"] = tuple(summary["rejects"][:REJECTS_RECORDED_MAX])
        return record._replace(**summary, notes=tuple(notes), invalid_rules=len(invalid))

    def _log_changes(self, notes: Sequence[str], batch_id: int) -> None:
        """Log the notes that the micro-batch before did not have."""
        for text in notes:
            if text not in self._logged:
                log.warning("micro-batch %d: %s", batch_id, text)
        self._logged.clear()
        self._logged.update(notes)
