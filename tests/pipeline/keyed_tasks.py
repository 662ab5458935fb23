"""Runs the tasks of a keyed stream in this process."""

import numpy as np
import pyarrow as pa

from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, BYTES, LANE, NUMBERS, EventRows
from pubsub_cluster.pipeline.keyed.records import OPEN, VALUE, WRITTEN_BY
from pubsub_cluster.pipeline.keyed.task import ALERTS, COUNT, FIGURE, Decider
from pubsub_cluster.pipeline.matching.engine import engine_of
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.protocol.batch.inputs import payload_of
from pubsub_cluster.protocol.queues import read_settings

DETAILS = ResultRows(pa.schema({"id": pa.string(), "owner": pa.string()}), ("id", "owner"))
TEXTS = dict.fromkeys(["state", "key", FIGURE], pa.string())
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


class Tasks:
    """The tasks of a keyed stream, with a dictionary for the state."""

    def __init__(self, spark, **settings):
        self.spark, self.settings, self.values, self.rows = spark, read_settings(settings), {}, []
        self.notes = {}

    def run(self, rules, events, at_us, lanes=None):
        [selection], table = select_layers(self.spark, rules, [(0,)]), pa.Table.from_pylist(events)
        payload = payload_of(table if len(events) % 2 else events)
        found, piece = engine_of(selection).match(payload, at_us), Events(payload, table["event_id"].chunk(0))
        describe = EventRows(self.settings, at_us)
        columns = describe(piece, found, np.arange(len(events)))
        rows = pa.table(columns | {LANE: lanes or [0] * len(events)}).to_pylist()
        buckets = self.values.keys() & {row[BUCKET] for row in rows}
        buckets |= {one for one, notes in self.notes.items() if notes}
        rows += [
            {BUCKET: one, VALUE: self.values[one], OPEN: self.notes.get(one), WRITTEN_BY: 0}
            for one in buckets
        ]
        batches = pa.Table.from_pylist(rows, INPUT).sort_by(BUCKET).to_batches(7)
        runs = (0,), (0,) if rules.origin else None
        decider = Decider(self.settings, selection, RESULT, DETAILS, rules.limits, at_us, *runs)
        rows = [row for batch in decider(batches) for row in batch.to_pylist()]
        self.values |= {row[BUCKET]: row[VALUE] for row in rows if row[BUCKET] is not None}
        self.notes |= {row[BUCKET]: row[OPEN] for row in rows if row[BUCKET] is not None}
        told = [row | alert for row in rows for alert in row[ALERTS] or ()]
        self.rows += sorted(told, key=lambda row: row["sequence"])
        return {row[FIGURE]: row[COUNT] for row in rows if row[FIGURE]}
