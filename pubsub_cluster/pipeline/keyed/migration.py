"""Takes over the state of release 0.4.0, which a second query kept in Spark's state store.

Its values have the same buckets. The changes of the last micro-batch are still in ``decided``.
"""

from collections.abc import Iterable, Iterator
from contextlib import closing
from datetime import tzinfo
from functools import partial

import numpy as np
import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.alerts.ordering import depends_on_zone, is_ahead_of_utc
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.pipeline.io.paths import escape_glob
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET
from pubsub_cluster.pipeline.keyed.lookup import Lookup
from pubsub_cluster.pipeline.keyed.records import (
    NEWEST,
    OPEN,
    RECORD,
    VALUE,
    WRITTEN_BY,
    joined,
    records_of,
    split,
)
from pubsub_cluster.pipeline.keyed.state import COLUMNS, PARQUET, State
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.engine import engine_of
from pubsub_cluster.pipeline.rules.generations import Generations
from pubsub_cluster.pipeline.storage.files import Location, names_in, read_own, spark_path
from pubsub_cluster.pipeline.storage.layouts import open_generation, select_layers
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR, BatchRecord, has_own_rules, read_batch
from pubsub_cluster.storage.layout_folder import generation_name

OLD_DIR = f"{RECORDS_DIR}/alerts-1"
_FIELDS = ("key", "name", "owner", "checksum", "seen", "told")
_RECORD = np.dtype([(name, RECORD[name]) for name in _FIELDS])
"""With a cluster's rules, `owner` was combined with the handle by XOR."""
_LIKELY_HANDLE_MAX = 1 << 24
_VALUES = f"{BUCKET} long, {VALUE} binary"


def migrate(
    spark: SparkSession, checkpoint: Location, record: BatchRecord, rules: Layers, zone: tzinfo
) -> None:
    """Write the old state as the run of the micro-batch before this one. `zone` is that of `order_by`."""
    state, old, last = State(spark, checkpoint), checkpoint / OLD_DIR, record.batch_id - 1
    with closing(Generations(checkpoint)) as stored:
        before, written = read_batch(checkpoint, last), list[int]()
        if is_known := before is not None and not has_own_rules(before.layout):
            rules = rules._replace(origin="")
        elif before is not None and (stored.root / generation_name(before.generation)).exists():
            is_known, rules = True, stored.open(open_generation(stored.root, before.generation))
        [selection] = select_layers(spark, rules, [tuple(range(len(rules.layouts[0].parts)))])
        convert = partial(
            _converted, selection if rules.origin or not is_known else None, is_known, last, zone
        )
        decided = [int(name) for name in names_in(old / "decided") if name.isdecimal() and int(name) <= last]

        def write(everything: DataFrame, own_batch_id: int) -> None:
            rows = everything.select(BUCKET, f"newest.{VALUE}", "newest.written_by")
            for number in decided:
                changes = read_own(rows.sparkSession, _VALUES, old / "decided" / str(number))
                rows = rows.union(changes.where(F.col(BUCKET).isNotNull()).select("*", F.lit(number)))
            newest = rows.groupBy(BUCKET).agg(F.max_by(VALUE, "written_by").alias(VALUE))
            run = newest.where(F.length(VALUE) > 0).sortWithinPartitions(BUCKET).mapInArrow(convert, COLUMNS)
            run.write.options(**PARQUET).parquet(spark_path(state.table(last)), "overwrite")
            written.append(own_batch_id)

        writer = _old_query(spark, old / "requests").writeStream.outputMode("complete").foreachBatch(write)
        query = writer.trigger(availableNow=True).start(checkpointLocation=spark_path(old / "state"))
        try:
            query.awaitTermination()
        finally:
            query.stop()
    if not written:
        raise StoreError("the alert state of 0.4.0 was not read", seen=str(old), remedy="Restart the stream.")
    state.finish([], last, record.at_us, rules.origin)


def _old_query(spark: SparkSession, requests: Location) -> DataFrame:
    """Return the query of 0.4.0 with an empty request, so that one more run puts out its whole state."""
    empty = spark.sql(f"SELECT 0L {BUCKET}, X'' {VALUE}, -1L written_by, -1L asked_by")
    empty.write.parquet(spark_path(requests), "append")
    # With a pattern, Spark accepts the absolute paths in the log of a checkpoint that has moved.
    reader = spark.readStream.schema(empty.schema).option("ignoreMissingFiles", True)
    rows = reader.parquet(f"{escape_glob(spark_path(requests))}/*.parquet")
    return rows.groupBy(BUCKET).agg(
        F.max(F.struct("written_by", VALUE)).alias("newest"), F.max("asked_by").alias("asked_by")
    )


def _converted(
    cluster: Selection | None, is_known: bool, batch_id: int, zone: tzinfo, batches: Iterable[pa.RecordBatch]
) -> Iterator[pa.RecordBatch]:
    for batch in batches:
        old, counts = joined(batch[VALUE], _RECORD)
        records = records_of(**{name: old[name] for name in _FIELDS})
        if cluster is not None:
            rules = Lookup(engine_of(cluster), DEFAULT_LIMITS, 0).find(records["name"])
            handle = rules.handle
            if not is_known:  # after several starts with edits, only the present rules are left
                rest = records["owner"] ^ rules.owner
                handle = rest * ((rest == handle) | (rest < _LIKELY_HANDLE_MAX))
            records["handle"] = handle * (records["name"] != NEWEST)
            records["owner"] ^= records["handle"]
        starts = counts.cumsum() - counts
        if is_ahead_of_utc(zone):  # its stored times would make the next readings late
            is_time = (records["name"] == NEWEST) & depends_on_zone(records["owner"])
            kept = (~is_time).nonzero()[0]
            records, starts = records[kept], kept.searchsorted(starts)
        values = split(records, starts).cast(pa.binary())
        yield pa.RecordBatch.from_pydict(
            {
                BUCKET: batch[BUCKET],
                VALUE: values,
                OPEN: pa.nulls(len(batch), pa.binary()),
                WRITTEN_BY: np.full(len(batch), batch_id),
            }
        )
