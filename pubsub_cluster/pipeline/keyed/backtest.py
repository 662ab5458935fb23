"""Runs a backtest: Spark sorts the events by key and time, and then one task matches and decides.

Spark can sort most tables by their own columns (`matching.keyed_input`). For other events, such as JSON, an
earlier task finds each one's key and time. Either way the events are shuffled once, and no match is. The task
holds only the present key's alerts, so its memory does not depend on the number of events.
"""

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.alerts.columns import NO_KEY, Mask
from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.alerts.ordering import NO_RANK, positions_in, times_s
from pubsub_cluster.alerts.transitions import Action, Policy
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.keyed.endings import Endings
from pubsub_cluster.pipeline.keyed.event_rows import (
    DOCUMENT,
    HASH,
    HEADER,
    PLACE,
    RANK,
    SCALE,
    as_documents,
    from_documents,
    key_texts,
)
from pubsub_cluster.pipeline.keyed.job import only_bundle
from pubsub_cluster.pipeline.keyed.ordering import follows_expiry
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.engine import BatchMatches, PartsEngine, engine_of
from pubsub_cluster.pipeline.matching.event_clock import HORIZON_US, EventClock
from pubsub_cluster.pipeline.matching.events import KEPT, BatchReader, Events, kept_in
from pubsub_cluster.pipeline.matching.feeds import EventInput, Feed
from pubsub_cluster.pipeline.matching.job import task_options
from pubsub_cluster.pipeline.matching.keyed_input import id_order
from pubsub_cluster.pipeline.matching.needs import key_names
from pubsub_cluster.pipeline.matching.reporting import Reporter
from pubsub_cluster.pipeline.matching.result_rows import (
    ENTRY_COLUMN,
    ID_COLUMN,
    KEY_COLUMN,
    REJECT_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    ResultRows,
)
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema
from pubsub_cluster.pipeline.matching.task import MatchOptions, match_batches, prepared_events
from pubsub_cluster.pipeline.outputs import with_inputs
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, Payload
from pubsub_cluster.protocol.batch.slicing import take_payload
from pubsub_cluster.protocol.queues import QueueSettings
from pubsub_cluster.workers.kernels import alerts as k

WITHOUT_KEY = "Some events have no key, so each of their matches is reported. Check the name of `key`."
TIME = "__psc_time"


class _Alerts:
    """An alert for each rule. Rules are numbered across the parts, from `firsts`."""

    def __init__(self, engine: PartsEngine, policy: Policy, limits: Limits) -> None:
        self._engine, self.firsts = engine, np.cumsum([0, *(part.counts.rows for part in engine.parts)])
        self._own = k.KeyAlerts.of(policy, self.firsts.item(-1))
        self._endings = Endings(engine, limits, self._own.alerts, self.firsts)

    def decide(self, payload: Payload, events: k.SortedEvents) -> I8:
        """Return the event, the rule and the `Action` of each notification, as three rows."""
        endings, progress = self._endings, self._own.progress
        endings.begin(payload, np.maximum(events.rules, ~events.rules))
        told = np.empty((3, progress[k.OPEN_COUNT] + 2 * len(events.rules)), np.int64)
        progress[k.EVENT] = progress[k.TOLD_COUNT] = 0
        while True:
            k.sweep(self._own, events, endings.conditions, told)
            if not progress[k.ASKED_COUNT]:
                return told[:, : progress[k.TOLD_COUNT]]
            endings.answer(progress.item(k.ASKED_COUNT), progress.item(k.EVENT))

    def matches(self, event: I8, rules: I8) -> BatchMatches:
        """Undo the numbering of some rules."""
        part = (self.firsts.searchsorted(rules, "right") - 1).astype(np.int32)
        row, handle = (rules - self.firsts[part]).astype(np.int32), np.empty_like(rules)
        for number in range(len(self._engine.parts)):
            handle[part == number] = self._engine.live_handles(number, row[part == number])
        return BatchMatches(event, part, row, handle, {})


@dataclass
class Sweep:
    """A `Describe` function for matches regardless of validity. Each task has a copy of its own."""

    settings: QueueSettings
    selection: Selection
    rows: ResultRows
    limits: Limits
    clock: EventClock
    reporter: Reporter
    _last: tuple[int, int, int] = NO_KEY, NO_RANK, 0  # the last event's key, second and sequence
    _has_warned: bool = False

    @cached_property
    def _alerts(self) -> _Alerts:
        return _Alerts(engine_of(self.selection), Policy.of(self.settings), self.limits)

    def __call__(self, events: Events, found: BatchMatches, is_deleted: Mask) -> pa.RecordBatch:
        """Return the alerts of the next events."""
        key, payload = self.settings.key, events.payload
        engine, alerts = engine_of(self.selection), self._alerts
        assert key is not None
        keys, positions = event_keys(*payload[:2], (), key), self.clock.positions(payload)
        times_us, seconds, has_key = self.clock.times_us(*positions), times_s(*positions), keys != NO_KEY
        (last_key, last_s, last_sequence), places = self._last, np.arange(len(keys))
        is_first = (keys != np.append(np.uint64(last_key), keys[:-1])) | ~has_key
        sequences = places - np.maximum.accumulate(np.where(is_first, places, -1 - last_sequence))
        self._last = keys.item(-1), seconds.item(-1), sequences.item(-1)
        has_expired = follows_expiry(seconds, np.append(last_s, seconds[:-1]), self.settings)
        flags = np.where(is_first, k.NEW_KEY, k.FOLLOWS_EXPIRY * has_expired) + k.IS_DELETED * is_deleted

        event, rules = found.event, alerts.firsts[found.part] + found.row
        if engine.has_windows:
            rules = np.where(self.clock.within_windows(engine, found, times_us), rules, ~rules)
        alone = np.zeros((3, 0), np.int64)
        if not has_key.all():  # such events never silence each other
            alone = np.stack([event, rules, np.full_like(event, Action.REPORT)])[
                :, ~has_key[event] & (rules >= 0)
            ]
            event, rules = event[has_key[event]], rules[has_key[event]]
            self.reporter.report([WITHOUT_KEY] * (not self._has_warned))
            self._has_warned = True
        times_us[times_us == NO_RANK] = self.clock.at_us
        starts = event.searchsorted(np.arange(len(keys) + 1))
        told = np.append(
            alerts.decide(payload, k.SortedEvents(times_us, flags, starts, rules)), alone, axis=1
        )

        is_first[0] = True
        texts = key_texts(
            take_payload(payload, places[is_first]), key_names(self.settings), has_key[is_first]
        )
        columns = {ID_COLUMN: events.ids, **events.kept}
        columns |= {KEY_COLUMN: texts.take(is_first.cumsum() - 1), SEQUENCE_COLUMN: pa.array(sequences)}
        results = []
        for state, action in ("cleared", Action.CLEAR), ("matched", Action.REPORT):
            own = alerts.matches(*told[:2].compress(told[2] == action, axis=1))
            own = own.where(np.lexsort((own.handle, own.event))) if self.rows.per_event else own
            results.append(
                self.rows.of_matches(engine, own, columns | {STATE_COLUMN: pa.repeat(state, len(keys))})
            )
        return pa.concat_batches(results)


def backtest(
    events: EventInput,
    rules: Layers,
    shape: Shape,
    *,
    at_us: EventClock,
    room_bytes: int | None,
    **options: Any,
) -> DataFrame:
    """Do `match_input` for an input whose needs are `keyed`, and return only its alerts and rejects."""
    settings, (feed, *others) = events.needs.keyed, events.feeds
    assert settings is not None
    spark, result_type = feed.frame.sparkSession, shape.result_type(events, rules)
    [selection] = select_layers(spark, rules, only_bundle(spark, rules, room_bytes))
    task = task_options(
        events, shape.rows(events, rules), at_us=at_us._replace(leaves_windows=True), **options
    )
    assert task.reporter is not None
    sweep = Sweep(settings, selection, task.rows, rules.limits, at_us, task.reporter)
    if others or not feed.is_sorted:
        kept = [*events.needs.keep.values(), *[ENTRY_COLUMN] * shape.entries]
        feed = _sorted(events, task, sweep, [result_type[name] for name in kept])
        task = task._replace(keep={name: name for name in kept}, envelope="none", values=None, drop=())
    work = partial(match_batches, read=feed.read, selection=selection, options=task._replace(describe=sweep))
    return with_inputs(feed.frame.mapInArrow(work, result_type), [*events.places, rules.layouts[0].location])


def _sorted(events: EventInput, task: MatchOptions, sweep: Sweep, kept: list[T.StructField]) -> Feed:
    own = T.StructType([T.StructField(ID_COLUMN, events.id_type), *kept])
    kind = T.StructType().add(KEPT, own).add(REJECT_COLUMN, "string")
    for name in HASH, TIME, SCALE, RANK:
        kind.add(name, "long")
    kind.add(DOCUMENT, "binary").add(HEADER, "binary")
    work = partial(
        _with_positions, task, sweep, ResultRows(arrow_schema(own)), ResultRows(arrow_schema(kind))
    )
    rows = union_of(feed.frame.mapInArrow(partial(work, feed.read), kind) for feed in events.feeds)
    rows = rows.withColumn(PLACE, F.monotonically_increasing_id()).repartition(HASH)
    rows = rows.sortWithinPartitions(
        HASH, TIME, SCALE, RANK, *id_order(F.col(KEPT)[ID_COLUMN], events.id_type), PLACE
    )
    return Feed(rows.select(KEPT, REJECT_COLUMN, DOCUMENT, HEADER), _read_sorted, is_sorted=True)


def _with_positions(
    task: MatchOptions,
    sweep: Sweep,
    kept: ResultRows,
    rows: ResultRows,
    read: BatchReader,
    batches: Iterable[pa.RecordBatch],
) -> Iterator[pa.RecordBatch]:
    """Yield each event as a document, with its key and time; and then what could not be read."""
    rejects, notes, key, clock = Rejects(), set[str](), sweep.settings.key, sweep.clock
    assert key is not None
    for events in prepared_events(read(batches, rejects), task, rejects, notes):
        (header, buffers, _), refused = events.payload, dict[int, EventError]()
        try:
            keys = event_keys(header, buffers, refused, key)
        except DECODE_ERRORS:
            keys = event_keys(header, buffers, refused := decode_payload(header, buffers).refused, key)
        rejects.add_events(events.file, refused, events.ids)
        scale, rank = positions_in(header, buffers, refused, clock.attribute, HORIZON_US, clock.zone)
        numbers = {HASH: keys.view(np.int64), TIME: clock.times_us(scale, rank), SCALE: scale, RANK: rank}
        columns = {name: pa.array(values) for name, values in numbers.items()} | as_documents(events.payload)
        columns[KEPT] = kept.of_columns({ID_COLUMN: events.ids, **events.kept}).to_struct_array()
        yield rows.of_columns(columns).filter(~np.isin(np.arange(len(keys)), list(refused)))
    sweep.reporter.report(notes)
    yield rows.of_columns({REJECT_COLUMN: pa.array(rejects.lines(), pa.string())})


def _read_sorted(batches: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
    for batch in batches:
        rejects.add_lines(batch[REJECT_COLUMN].drop_null().to_pylist())
        batch = batch.filter(batch[REJECT_COLUMN].is_null())
        for start, stop in itertools.pairwise([0, *pc.run_end_encode(batch[HEADER]).run_ends.to_pylist()]):
            kept = kept_in(run := batch[start:stop])
            yield Events(from_documents(run), kept.pop(ID_COLUMN), kept=kept)
