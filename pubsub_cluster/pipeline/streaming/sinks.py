"""Writes the result of each micro-batch to a folder, a table, Kafka, a function or a cluster.

Spark replays a micro-batch after a crash, so a sink may be called twice with the same batch id. Parquet
folders and Delta tables use that id to take the rows only once; other outputs may get them twice. `open_sink`
checks the output before the stream starts.
"""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

from pyspark.sql import Column, DataFrame, DataFrameWriter, Observation, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.matching.result_rows import (
    KEY_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    TALLY_COLUMN,
)
from pubsub_cluster.pipeline.output_kinds import CHECKPOINT, MATCHES
from pubsub_cluster.pipeline.outputs import check_output, check_shared, inputs_of
from pubsub_cluster.pipeline.results import matches, replace_result, summarise, with_outcome
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.features import described, require_connector
from pubsub_cluster.pipeline.storage.files import Location, locate_table, names_in, syncer
from pubsub_cluster.pipeline.storage.remote import ConnectPath
from pubsub_cluster.pipeline.streaming.kafka import (
    REJECTS_TOPIC_SUFFIX,
    is_kafka,
    parse_topics,
    require_kafka,
)
from pubsub_cluster.pipeline.streaming.ownership import check_stream_outputs, claim, query_id

Output: TypeAlias = str | Path | Callable[[DataFrame, int], object] | RunningCluster
Sink = Callable[[DataFrame, int, Location], dict[str, Any]]
"""Takes a tallied result, batch id and checkpoint; returns `write_result`'s summary and ``events``."""


def open_sink(
    spark: SparkSession,
    output: Output,
    checkpoint: str | Path,
    inputs: list[str | Path],
    output_format: str,
    kafka_options: Mapping[str, str],
    is_keyed: bool = False,
) -> Sink:
    """Check an output and return its sink; raises `CallerError` or `StoreError`."""
    is_folder = isinstance(output, str | Path) and not is_kafka(output)
    formats = ["parquet", "delta", "table"] if is_folder else ["parquet"]
    if output_format not in formats:
        raise CallerError("the output cannot have this format", seen=output_format, limit=formats)
    if not is_folder or output_format == "table":
        check_output(checkpoint, CHECKPOINT, inputs, spark)
    if isinstance(output, RunningCluster):
        return _summarise_only
    if callable(output):
        return partial(_call, output)
    if is_kafka(output):
        return _kafka_sink(spark, str(output), inputs, kafka_options, is_keyed)
    if output_format == "table":
        return partial(_append_to_table, str(output), {})
    check_stream_outputs(output, checkpoint, inputs, spark)
    _check_format(locate_table(output, spark), output_format)
    check_shared(output, spark)
    if output_format == "delta":
        require_connector(spark, "delta", "the delta-spark package for Spark {version}")
        return partial(_append_to_delta, absolute(output), syncer(locate_table(output, spark)))
    return partial(_replace_folder, absolute(output))


def _check_format(output: Location, output_format: str) -> None:
    if isinstance(output, ConnectPath):
        return
    # A long stream has too many folders to list them at each start.
    if (output / "_delta_log").exists():
        is_foreign = output_format == "parquet"
    else:
        is_foreign = output_format != "parquet" and any(
            one.startswith("batch_id=") for one in names_in(output)
        )
    # Readers of Spark's own file sink would not see files that its log does not list.
    if is_foreign or (output / "_spark_metadata").exists() or (output / "outcome=match").exists():
        raise CallerError(
            "the output holds another kind of table",
            seen=str(output),
            remedy="Nothing was written. Give a new output.",
        )


def _replace_folder(output: str, result: DataFrame, batch_id: int, checkpoint: Location) -> dict[str, Any]:
    claim(root := locate_table(output, result.sparkSession), checkpoint)
    seen, folder = Observation(), f"{output}/batch_id={batch_id}"
    check_output(folder, MATCHES, inputs_of(result), result.sparkSession)
    summary = replace_result(_without_tallies(result.observe(seen, _event_count())), folder)
    syncer(root / f"batch_id={batch_id}", root)()
    return {**summary, **seen.get}


def _append_to_delta(
    output: str, sync: Callable[[], None], result: DataFrame, batch_id: int, checkpoint: Location
) -> dict[str, Any]:
    claim(locate_table(output, result.sparkSession), checkpoint)

    def write(result: DataFrame) -> None:
        _appending(result, batch_id, checkpoint).save(output, "delta")
        sync()

    return _match_then(write, result)


def _append_to_table(
    name: str, syncers: dict[str, Callable[[], None]], result: DataFrame, batch_id: int, checkpoint: Location
) -> dict[str, Any]:
    def write(result: DataFrame) -> None:
        writer, spark = _appending(result, batch_id, checkpoint), result.sparkSession
        if spark.catalog.tableExists(name):  # Spark would take its default format, and refuse the mismatch
            providers = described(spark, name, "Provider")
            partitions = [one.name for one in spark.catalog.listColumns(name) if one.isPartition]
            writer = writer.format(providers[-1]) if providers else writer
            writer = writer.partitionBy(*partitions) if partitions else writer
        writer.saveAsTable(name)
        if name not in syncers:  # only now the table is sure to exist
            places = [one for one in described(spark, name, "Location") if one.startswith("file:")]
            syncers[name] = syncer(locate_table(places[-1], spark)) if places else lambda: None
        syncers[name]()

    return _match_then(write, result)


def _appending(result: DataFrame, batch_id: int, checkpoint: Location) -> DataFrameWriter:
    rows = with_outcome(result.withColumn("batch_id", F.lit(batch_id).cast("long")))
    # Delta ignores a transaction that it has already committed. Other formats ignore these options.
    return rows.write.mode("append").options(txnAppId=query_id(checkpoint), txnVersion=batch_id)


def _call(
    function: Callable[[DataFrame, int], object], result: DataFrame, batch_id: int, _: Location
) -> dict[str, Any]:
    return _match_then(lambda rows: function(matches(rows), batch_id), result)


def _summarise_only(result: DataFrame, batch_id: int, _: Location) -> dict[str, Any]:
    """Compute the result, whose tasks publish the events themselves (`pipeline.streaming.scale_out`)."""
    return _match_then(lambda rows: None, result)


def _kafka_sink(
    spark: SparkSession, address: str, inputs: list[str | Path], options: Mapping[str, str], is_keyed: bool
) -> Sink:
    servers, (topic, *others) = parse_topics(address)
    if others:
        raise CallerError("a stream writes to one topic", seen=address, remedy="Name only one.")
    for source in map(parse_topics, filter(is_kafka, map(str, inputs))):
        shares_broker = set(servers.split(",")) & set(source.servers.split(","))
        if shares_broker and {topic, topic + REJECTS_TOPIC_SUFFIX} & set(source.names):
            raise CallerError(
                "the stream would read its own output", seen=address, remedy="Give another topic."
            )
    require_kafka(spark)
    client = {name: value for name, value in options.items() if name.startswith("kafka.")}
    return partial(_produce, topic, {**client, "kafka.bootstrap.servers": servers}, is_keyed=is_keyed)


def _produce(
    topic: str, options: dict[str, str], result: DataFrame, batch_id: int, _: Location, is_keyed: bool = False
) -> dict[str, Any]:
    def write(result: DataFrame) -> None:
        if is_keyed:  # a consumer must see the alerts about one key in order
            result = result.repartition(KEY_COLUMN).sortWithinPartitions(SEQUENCE_COLUMN, STATE_COLUMN)
        match = F.to_json(F.struct("*", F.lit(batch_id).alias("batch_id")))
        messages = result.select(
            F.when(F.col("reject").isNull(), topic).otherwise(topic + REJECTS_TOPIC_SUFFIX).alias("topic"),
            F.col(KEY_COLUMN if is_keyed else "event_id").cast("string").alias("key"),
            F.coalesce("reject", match).alias("value"),
        )
        messages.write.format("kafka").options(**options).save()

    return _match_then(write, result)


def _match_then(write: Callable[[DataFrame], object], tallied: DataFrame) -> dict[str, Any]:
    """Compute a whole result once, before any of it is written."""
    result = _without_tallies(tallied.persist())
    try:
        summary = {**summarise(result), **tallied.agg(_event_count()).collect()[0].asDict()}
        write(result)
    finally:
        tallied.unpersist()
    return summary


def _without_tallies(result: DataFrame) -> DataFrame:
    return result.where(F.col(TALLY_COLUMN).isNull()).drop(TALLY_COLUMN)


def _event_count() -> Column:
    return F.coalesce(F.sum(TALLY_COLUMN), F.lit(0)).alias("events")
