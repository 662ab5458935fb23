"""The second query of a keyed stream, which keeps the newest value of each bucket in Spark's state store.

Spark's stateful Python functions are called once for each key, while the decision is fast only for many at
once. An aggregation stays in the JVM, and in update mode it returns the value of each bucket that it is
given. So a micro-batch sends it the changes of the one before, and the buckets that it needs itself.

A micro-batch begins only after the one before is committed. The store therefore never has the changes of a
micro-batch that may be replayed, and any request can be repeated.
"""

from __future__ import annotations

from pathlib import Path

from pyspark.sql import Column, DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET
from pubsub_cluster.pipeline.keyed.task import VALUE
from pubsub_cluster.pipeline.storage.files import Location, read_own, remove, spark_path, store_json
from pubsub_cluster.pipeline.storage.remote import escape_glob

VALUES = f"{BUCKET} long, {VALUE} binary"
FILE_ROWS = 500_000
"""Of a request. Spark's checkpoint lists every file that it has read, so there should be few."""
_REQUESTS = f"{VALUES}, written_by long, asked_by long"
_STORE = "spark.sql.streaming.stateStore"
ROCKSDB = "org.apache.spark.sql.execution.streaming.state.RocksDBStateStoreProvider"
_NOBODY = -1
PLAIN_ENCODING = {"parquet.enable.dictionary": "false"}  # it does not pay for hashes that are read once


class StateQuery:
    """Give it the session of a micro-batch, which is a copy, since it changes some settings."""

    def __init__(self, spark: SparkSession, folder: Location, is_brief: bool) -> None:
        self._spark, self._requests, self._answers = spark, folder / "requests", folder / "answers"
        if "RocksDB" not in (spark.conf.get(f"{_STORE}.providerClass") or ""):
            spark.conf.set(f"{_STORE}.providerClass", ROCKSDB)
        for name, value in {
            # Snapshots then follow in the background, for which a brief run has no time.
            f"{_STORE}.rocksdb.changelogCheckpointing.enabled": str(not is_brief).lower(),
            f"{_STORE}.rocksdb.trackTotalNumberOfRows": "false",
            "spark.sql.streaming.fileSource.log.compactInterval": "100",
        }.items():
            spark.conf.set(name, spark.conf.get(name, None) or value)
        store_json(self._requests / "_folder", {})  # Spark does not watch one that is missing
        reader = spark.readStream.options(
            cleanSource="delete", ignoreCorruptFiles=False, ignoreMissingFiles=False
        )
        requests = reader.schema(_REQUESTS).parquet(escape_glob(spark_path(self._requests)))
        newest = requests.groupBy(BUCKET).agg(
            F.max(F.struct("written_by", VALUE)).alias("newest"), F.max("asked_by").alias("asked_by")
        )
        writer = newest.writeStream.outputMode("update").foreachBatch(self._answer)
        every = "100 milliseconds" if isinstance(folder, Path) else "1 second"  # each time lists the folder
        self._query = writer.trigger(processingTime=every).start(
            checkpointLocation=spark_path(folder / "state")
        )
        self._is_idle = False

    def _answer(self, updated: DataFrame, _: int) -> None:
        answers = updated.select(BUCKET, "newest.*", "asked_by").where("asked_by > written_by")
        answers.write.options(**PLAIN_ENCODING).parquet(spark_path(self._answers), "append")

    def exchange(
        self, batch_id: int, buckets: DataFrame, changes: dict[int, DataFrame], row_count: int
    ) -> DataFrame:
        """Store the `VALUES` of earlier micro-batches durably, and return those of some buckets."""
        if not self._is_idle:  # an earlier run may have left requests
            self._query.processAllAvailable()
        self._is_idle = False
        remove(self._answers)
        request = buckets.select(BUCKET, F.lit(b"").alias(VALUE), *_origin(_NOBODY, batch_id))
        for number, values in changes.items():
            request = request.union(values.select(BUCKET, VALUE, *_origin(number, _NOBODY)))
        # The files may be read one by one, so a bucket's change must be in the same as the question for it.
        writer = request.repartition(1 + row_count // FILE_ROWS, BUCKET).write.option("maxRecordsPerFile", 0)
        writer.options(**PLAIN_ENCODING).parquet(spark_path(self._requests), "append")
        self._query.processAllAvailable()
        if not self._query.isActive:
            raise ClusterError(
                "the query that keeps the alert state was stopped", remedy="Restart the stream."
            )
        self._is_idle = True
        answers = read_own(self._spark, _REQUESTS, self._answers)
        return answers.where(F.col("asked_by") == batch_id).select(BUCKET, VALUE)

    def stop(self) -> None:
        """Stop the query."""
        self._query.stop()


def _origin(written_by: int, asked_by: int) -> tuple[Column, Column]:
    return F.lit(written_by).cast("long").alias("written_by"), F.lit(asked_by).cast("long").alias("asked_by")
