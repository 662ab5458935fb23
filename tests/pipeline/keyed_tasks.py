"""Runs the tasks of a keyed stream in this process."""

from datetime import UTC

import pyarrow as pa

from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, BYTES, LANE, NUMBERS, EventRows
from pubsub_cluster.pipeline.keyed.records import OPEN, VALUE, WRITTEN_BY
from pubsub_cluster.pipeline.keyed.task import ALERTS, COUNT, FIGURE, Decider
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.task import MatchOptions, match_batches
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.protocol.batch.inputs import payload_of
from pubsub_cluster.protocol.queues import read_settings

DETAILS = ResultRows(pa.schema({"id": pa.string(), "owner": pa.string()}), ("id", "owner"))
TEXTS = dict.fromkeys(["state", "key", "reject", FIGURE], pa.string())
INTEGERS = dict.fromkeys(["event_id", "sequence", BUCKET, COUNT], pa.int64())
RESULT = ResultRows(
    pa.schema(
        TEXTS
        | INTEGERS
        | {VALUE: pa.binary(), OPEN: pa.binary(), ALERTS: pa.list_(pa.struct(DETAILS.schema))}
    )
)
INPUT = pa.schema(
    dict.fromkeys(["event_id", *NUMBERS, LANE, WRITTEN_BY], pa.int64())
    | dict.fromkeys([*BYTES, VALUE, OPEN], pa.binary())
    | {"key": pa.string()}
)


def run_task(selection, options, batches, as_table):
    """Return the rows that a matching task makes of some lists of events."""

    def read(*_):
        for events in batches:
            payload = payload_of(pa.Table.from_pylist(events) if as_table else events)
            yield Events(payload, pa.array([one["event_id"] for one in events]))

    return [row for batch in match_batches(iter(()), read, selection, options) for row in batch.to_pylist()]


class Tasks:
    """The tasks of a keyed stream, with a dictionary for the state."""

    def __init__(self, spark, **settings):
        self.spark, self.settings, self.values, self.rows = spark, read_settings(settings), {}, []
        self.notes = {}

    def run(self, rules, events, at_us, lanes=None, has_event_windows=False, as_json=False):
        [selection] = select_layers(self.spark, rules, [(0,)])
        clock = EventClock(self.settings.order_by, rules.schema, UTC, at_us, needs=None)
        describe = EventRows(self.settings, ResultRows(INPUT), at_us)
        options = MatchOptions(clock if has_event_windows else at_us, ResultRows(INPUT), describe=describe)
        rows = run_task(selection, options, [events], as_table=len(events) % 2 and not as_json)
        rows = [row | {LANE: lanes[at] if lanes else 0} for at, row in enumerate(rows)]
        buckets = self.values.keys() & {row[BUCKET] for row in rows}
        buckets |= {one for one, notes in self.notes.items() if notes}
        rows += [
            {BUCKET: one, VALUE: self.values[one], OPEN: self.notes.get(one), WRITTEN_BY: 0}
            for one in buckets
        ]
        batches = pa.Table.from_pylist(rows, INPUT).sort_by(BUCKET).to_batches(7)
        runs = (0,), (0,) if rules.origin else None
        decider = Decider(
            self.settings, selection, RESULT, DETAILS, rules.limits, at_us, *runs, has_event_windows
        )
        rows = [row for batch in decider(batches) for row in batch.to_pylist()]
        self.values |= {row[BUCKET]: row[VALUE] for row in rows if row[BUCKET] is not None}
        self.notes |= {row[BUCKET]: row[OPEN] for row in rows if row[BUCKET] is not None}
        told = [row | alert for row in rows for alert in row[ALERTS] or ()]
        self.rows += sorted(told, key=lambda row: row["sequence"])
        return {row[FIGURE]: row[COUNT] for row in rows if row[FIGURE]}
