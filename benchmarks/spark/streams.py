"""What edits and keys cost a Spark stream: ``python -m benchmarks.spark.streams``.

Times are CPU seconds of all processes for one micro-batch. The rules are the marketplace's saved searches,
each with a `clear_when`. `edits` follows a cluster. `keys` compares a keyed stream with matching and
``dropDuplicates`` on RocksDB, and checks that they give as many rows. `small` has one rule, and 20 events
in each micro-batch.
"""

import contextlib
import json
import tempfile
import time
import uuid
import warnings
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from pyspark.sql import SparkSession
from pyspark.sql.streaming.query import StreamingQuery

from benchmarks.spark.costs.cpu import cpu_s
from benchmarks.workloads.marketplace import listing, saved_search
from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.user_warnings import PubSubWarning
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    note,
    option,
    positive,
)
from pubsub_cluster.pipeline import RunningCluster, arriving_files, match_stream
from pubsub_cluster.pipeline.batch import match
from pubsub_cluster.pipeline.building.job import build
from pubsub_cluster.pipeline.spark.session import local_session

CORES, TIMEOUT_S, PARTS = 2, 900, ("edits", "keys", "small")
ROCKSDB = "org.apache.spark.sql.execution.streaming.state.RocksDBStateStoreProvider"
HISTORY = 500_000
EDITS, FEW_LISTINGS, FILES_PER_FILL = 20, 2_000, 5


def rule(rng: Random, number: int) -> dict[str, Any]:
    """Draw a user's search."""
    return {
        "id": f"u{number}",
        "owner": f"u{number}",
        "expr": saved_search(rng).expression().written,
        "clear_when": "status = 'sold'",
    }


def listings(count: int) -> pa.Table:
    """Draw listings without their keys."""
    rng = Random(2)
    return pa.Table.from_pylist([listing(rng) | {"event_id": n, "version": 1} for n in range(count)])


def arrive(folder: Path, events: pa.Table, file_count: int = 1) -> None:
    """Add files in which the listings have new keys."""
    (draft := folder / "draft").mkdir(exist_ok=True)
    for name in (uuid.uuid4().hex[:12] for _ in range(file_count)):
        keys = pa.array([f"{name}-{n}" for n in range(len(events))])
        pq.write_table(
            events.append_column("listing", keys), draft / f"{name}.parquet", row_group_size=25_000
        )
    for file in draft.iterdir():
        file.rename(folder / "in" / file.name)


@contextlib.contextmanager
def streaming(spark: SparkSession, folder: Path, rules: Any, **options: Any) -> Iterator[StreamingQuery]:
    """Run a stream from ``in`` to ``out``."""
    (folder / "in").mkdir(parents=True, exist_ok=True)
    events, own = arriving_files(spark, folder / "in")
    query = match_stream(events, rules, folder / "out", folder / "checkpoint", **own, **options)
    try:
        yield query
    finally:
        query.stop()


def edits(spark: SparkSession, work: Path, size: int, rounds: int) -> Results:
    """Follow a cluster with `size` searches, and one with ten times as many."""
    rng, events = Random(1), listings(FEW_LISTINGS)
    calls: dict[tuple[int, int], Callable[[], tuple[float, float]]] = {}

    def micro_batch(client: Client, query: StreamingQuery, folder: Path, count: int) -> tuple[float, float]:
        if count:
            client.subscribe_many([rule(rng, n) for n in rng.sample(range(size), count)], replace=True)
        own_s = list[float]()

        def run() -> None:
            arrive(folder, events)
            query.processAllAvailable()

        return cpu_s(run, own_s.append), own_s[0]

    with contextlib.ExitStack() as stack:
        for total in (size, 10 * size):
            folder = work / f"following-{total}"
            cluster = stack.enter_context(
                Cluster(folder / "data", workers=1, pin=False, start_timeout_s=TIMEOUT_S)
            )
            client = stack.enter_context(cluster.client(timeout_s=TIMEOUT_S))
            if not (folder / "in").exists():
                client.subscribe_many((rule(rng, n) for n in range(total)), replace=True)
                client.tune_now()
            began_s = time.monotonic()
            query = stack.enter_context(
                streaming(spark, folder, RunningCluster(folder / "data", timeout_s=TIMEOUT_S))
            )
            note(f"{total:,} searches: the stream started in {time.monotonic() - began_s:.1f} s")
            calls |= {
                (total, count): partial(micro_batch, client, query, folder, count) for count in (0, EDITS)
            }
        found = alternate(calls, rounds, warm_up=3)
    ratio, growth = "20 edits / none", "driver's Python, ten times the searches"
    results = Results("following", size, targets={ratio: "<= 2", growth: "<= 2"})
    whole, driver = ({case: [one[at] for one in values] for case, values in found.items()} for at in range(2))
    results.add("no edit", "s", *whole[size, 0])
    results.add("driver's Python after 20 edits", "s", *driver[size, EDITS])
    results.add_ratio(ratio, whole[size, EDITS], whole[size, 0])
    results.add_ratio(f"{ratio}, ten times the searches", whole[10 * size, EDITS], whole[10 * size, 0])
    results.add_ratio(growth, driver[10 * size, EDITS], driver[size, EDITS])
    return results


def keys(spark: SparkSession, work: Path, size: int, key_count: int, rounds: int) -> Results:
    """Send new listings to streams that remember a tenth of `key_count` keys, and to one with all."""
    rng, events, layout = Random(1), listings(size), work / f"layout-{size}"
    if not layout.exists():
        rules = [one | {"expr": json.dumps(one["expr"])} for one in map(partial(rule, rng), range(size))]
        build(spark.createDataFrame(rules), layout)
    remembered = {"dropDuplicates": key_count // 10, "keyed": key_count // 10, "large": key_count}
    folders, counts = {name: work / f"{name}-{count}" for name, count in remembered.items()}, set[int]()

    def row_count(folder: Path) -> int:
        return sum(pq.read_metadata(file).num_rows for file in folder.rglob("*.parquet"))

    def micro_batch(name: str) -> float:
        before = row_count(folders[name] / "out")
        arrive(folders[name], events)
        seconds = cpu_s(queries[name].processAllAvailable)
        counts.add(row_count(folders[name] / "out") - before)
        return seconds

    with contextlib.ExitStack() as stack:
        queries = {
            "dropDuplicates": deduplicating(spark.newSession(), folders["dropDuplicates"], layout, events)
        }
        stack.callback(queries["dropDuplicates"].stop)
        for name in ("keyed", "large"):
            queries[name] = stack.enter_context(
                streaming(spark, folders[name], layout, key="listing", order_by="version")
            )
        for name, folder in folders.items():
            while (missing := remembered[name] - row_count(folder / "in")) > 0:
                arrive(folder, events, min(-(-missing // size), FILES_PER_FILL))
                queries[name].processAllAvailable()
        seconds = alternate({name: partial(micro_batch, name) for name in queries}, rounds, warm_up=1)
    if len(counts) != 1:
        raise SystemExit(f"the micro-batches differ in their rows: {sorted(counts)}")
    ratio, growth = "keyed / dropDuplicates", "keyed, ten times the keys"
    results = Results("keyed", size, targets={ratio: "<= 1.5", growth: "<= 1.5"})
    results.add("alerts", "per listing", counts.pop() / size)
    results.add(
        "layout", "bytes per search", sum(one.stat().st_size for one in layout.rglob("part-*")) / size
    )
    for name in ("dropDuplicates", "keyed"):
        results.add(name, "us per listing", *(1e6 * one / size for one in seconds[name]))
    results.add_ratio(ratio, seconds["keyed"], seconds["dropDuplicates"])
    results.add_ratio(growth, seconds["large"], seconds["keyed"])
    return results


def small(spark: SparkSession, work: Path, rounds: int) -> Results:
    """Measure the fixed cost of a micro-batch, and of a restart after many."""
    events, rules = pa.table({"event_id": range(20)}), [{"id": "high", "expr": "event_id > 8"}]
    keyed: dict[str, Any] = {"key": "listing", "order_by": "event_id"}

    def micro_batch(name: str) -> None:
        arrive(work / name, events)
        queries[name].processAllAvailable()

    def restart(name: str) -> None:
        arrive(work / name, events)
        with streaming(spark, work / name, rules, once=True, **keyed) as query:
            query.awaitTermination()

    with contextlib.ExitStack() as stack:
        streams = {"plain": {}, "young": keyed, "old": keyed}
        queries = {
            name: stack.enter_context(streaming(spark, work / name, rules, **own))
            for name, own in streams.items()
        }
        micro_batch("old")
        queries.pop("old").stop()
        batches = alternate(
            {name: partial(cpu_s, partial(micro_batch, name)) for name in queries}, rounds, warm_up=5
        )
    age(work / "old")
    restarts = alternate(
        {name: partial(cpu_s, partial(restart, name)) for name in ("young", "old")}, rounds, warm_up=1
    )
    results = Results(
        "small", len(events), targets={"keyed / plain": "<= 2.5", "restart, old / young": "<= 1.5"}
    )
    results.add("small keyed", "s", *batches["young"])
    results.add_ratio("keyed / plain", batches["young"], batches["plain"])
    results.add_ratio("restart, old / young", restarts["old"], restarts["young"])
    return results


def age(folder: Path) -> None:
    """Give a stream of one micro-batch a `HISTORY`, without the list of files, which Kafka lacks too."""
    for name, count in {
        "offsets/{}": 100,
        "commits/{}": 100,
        "pubsub_cluster/batch-{:012}.json": 1_000,
        "pubsub_cluster/alerts-2/{}.json": 1,
    }.items():
        first = folder / "checkpoint" / name.format(0)
        for number in range(HISTORY - count, HISTORY):
            (folder / "checkpoint" / name.format(number)).write_bytes(first.read_bytes())
        first.unlink()
    for number in range(1, HISTORY):
        (folder / "out" / f"batch_id={number}").mkdir()


def deduplicating(spark: SparkSession, folder: Path, layout: Path, events: pa.Table) -> StreamingQuery:
    """Start what a user can write by hand: each pair once, with fixed rules."""
    for name, value in (
        ("providerClass", ROCKSDB),
        ("rocksdb.changelogCheckpointing.enabled", "true"),
        ("rocksdb.trackTotalNumberOfRows", "false"),
    ):
        spark.conf.set(f"spark.sql.streaming.stateStore.{name}", value)
    (folder / "in").mkdir(parents=True, exist_ok=True)
    columns = spark.createDataFrame(events[:1].to_pylist()).schema.add("listing", "string")
    found = match(
        spark.readStream.schema(columns).parquet(str(folder / "in")),
        layout,
        owners=True,
        keep=["event_id", "listing"],
    )
    writer = found.dropDuplicates(["listing", "rule_id"]).writeStream.trigger(processingTime="1 second")
    return writer.start(str(folder / "out"), checkpointLocation=str(folder / "checkpoint"))


@benchmark(
    "spark_streams",
    option("--parts", nargs="+", choices=PARTS, default=PARTS),
    option("--searches", type=positive, default=100_000, help="also the listings of a keyed micro-batch"),
    option("--keys", type=positive, default=5_000_000),
    option("--work", type=Path, help="keep the clusters and checkpoints here, for the next run"),
    rounds=5,
)
def main(options: Options) -> Iterator[Results]:
    """Measure the chosen parts."""
    warnings.simplefilter("ignore", PubSubWarning)  # some drawn searches exclude their own word
    with tempfile.TemporaryDirectory() as scratch, local_session(CORES, spark__driver__memory="4g") as spark:
        (work := Path(options.work or scratch).absolute()).mkdir(parents=True, exist_ok=True)
        if "edits" in options.parts:
            yield edits(spark, work, options.searches, options.rounds)
        if "keys" in options.parts:
            yield keys(spark, work, options.searches, options.keys, options.rounds)
        if "small" in options.parts:
            yield small(spark, Path(scratch), options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
