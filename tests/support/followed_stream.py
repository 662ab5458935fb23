"""Follows a source of rules as a stream does, and matches in this process."""

import json

import pyarrow as pa

from pubsub_cluster.pipeline.matching.engine import engine_of
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.rule_metadata import read_metadata
from pubsub_cluster.pipeline.rules.following import FollowedSource
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.typed.layers import typed_rules
from pubsub_cluster.protocol.batch.payload import payload_from_dicts

VALUES = range(10)
COLUMNS = pa.schema({"a": pa.int64(), "handle": pa.int64(), "id": pa.string(), "metadata": pa.string()})


def rule(name, value):
    return {"id": name, "expr": f"a = {value}", "metadata": {"a": value}}


class Stream:
    def __init__(self, spark, checkpoint, source, **options):
        self.spark, self.checkpoint, self.batch_id = spark, checkpoint, -1
        self.follower = FollowedSource(source, **options)

    def next(self, step=1):
        """Return the value that each rule matches in the next micro-batch."""
        self.batch_id += step
        _, rules, self.notes = self.follower.begin(self.spark, self.checkpoint, self.batch_id, 0)
        self.folders, self.sizes = (
            [one.folder for one in rules.layouts],
            [one.subscriptions for one in rules.layouts],
        )
        self.invalid = [one.id for one in typed_rules(rules, None, self.spark)[1]]
        engine = engine_of(*select_layers(self.spark, rules, [(0,)]))
        found = engine.match(payload_from_dicts([{"a": one} for one in VALUES]), 0)
        made = ResultRows(COLUMNS, ("handle", "id", "metadata"), metadata=read_metadata(rules, self.spark))
        rows = made.of_matches(engine, found, {"a": pa.array(VALUES)}).to_pylist()
        assert len({row["handle"] for row in rows}) == len({row["id"] for row in rows}) == len(rows)
        assert all(json.loads(row["metadata"])["a"] in (row["a"], str(row["a"])) for row in rows)
        return {row["id"]: row["a"] for row in rows}
