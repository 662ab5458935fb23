"""The demo's alerts on the flights, from Parquet to Parquet, by the pipeline and by SQL joins."""

import json
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from pyspark.sql import SparkSession

from benchmarks.spark.costs import joins
from benchmarks.spark.costs.answers import SameAnswers
from benchmarks.spark.costs.cpu import cpu_s
from pubsub_cluster.demo.alerts import Alert, draw_alerts
from pubsub_cluster.demo.dataset import read_flights
from pubsub_cluster.papers.common.measuring.runner import Results, alternate
from pubsub_cluster.pipeline.batch import match, match_files
from pubsub_cluster.pipeline.building.job import build
from pubsub_cluster.pipeline.results import matches, write_result

SEED = 1
ROW_GROUP_ROWS, SAMPLE_EVENTS, BUILD_RULES = 60_000, 20_000, 1_000
PARTITIONS_SETTING = "spark.sql.shuffle.partitions"
TRANSFORM, WRITE, PLAIN, SQL, DUCKDB = "transform", "write_result", "plain write", "Spark SQL", "DuckDB"
SQL_TARGETS = {1_000: "<= 0.5", 100_000: "<= 0.25"}
CHEAP_RULES_MAX = 10_000
"""Above this, the joins get no round for warming up: it would take minutes, and they have run before."""


class Flights:
    """The events in Parquet files, and a session that matches them."""

    def __init__(self, spark: SparkSession, folder: Path, event_count: int) -> None:
        self.spark, self.folder, self.events = spark, folder, folder / "events"
        self.flights, self.name = read_flights(), f"{event_count:,} flights"
        table = pa.table({name: pa.array(values) for name, values in self.flights.batch(slice(None)).items()})
        self.events.mkdir()
        for first in range(0, event_count, len(table)):
            part = table.slice(0, event_count - first)
            part = part.append_column("event_id", pa.array(first + np.arange(len(part))))
            pq.write_table(part, self.events / f"{first}.parquet", row_group_size=ROW_GROUP_ROWS)

    def compare(self, rule_count: int, rounds: int) -> Results:
        """Return the CPU time of each way to match, and check after each run that all have one answer."""
        folder = self.folder / f"rules-{rule_count}"
        alerts, layout = draw_alerts(self.flights, rule_count, SEED), str(folder / "layout")
        spark, events = self.spark, str(self.events)
        sample = spark.read.parquet(events).limit(SAMPLE_EVENTS)
        rules = spark.read.parquet(_write_rules(alerts, folder))
        build(rules, layout, events=sample)  # a session's first job would mostly time the JVM's warm-up
        build_s = cpu_s(lambda: build(rules, layout, events=sample))
        tables = joins.write_tables([alert.expr for alert in alerts], folder)
        frame, joined = (
            spark.read.parquet(events),
            spark.sql(joins.query(tables, self.events, "parquet.`{}`")),
        )

        def on_duckdb(output: str) -> None:
            Path(output).mkdir()
            with duckdb.connect() as database:
                database.sql(joins.query(tables, self.events, "'{}'")).write_parquet(f"{output}/all.parquet")

        methods: dict[str, Callable[[str], object]] = {
            WRITE: lambda output: write_result(match_files(spark, [events], layout, ids=False), output),
            PLAIN: lambda output: matches(match_files(spark, [events], layout, ids=False)).write.parquet(
                output
            ),
            TRANSFORM: lambda output: frame.transform(
                match, layout, ids=False, keep=["event_id"]
            ).write.parquet(output),
            SQL: lambda output: joined.write.parquet(output),
            DUCKDB: on_duckdb,
        }
        answers = SameAnswers(folder / "output", "handle", rule_count)
        calls = {name: partial(answers.cpu_s, name, method) for name, method in methods.items()}
        for name in methods if rule_count <= CHEAP_RULES_MAX else (WRITE, PLAIN, TRANSFORM):
            calls[name]()
        # Spark ends idle Python workers after a minute, which the joins can take. Otherwise the first method
        # of a round would pay for starting them again.
        seconds = alternate({"untimed": calls[PLAIN], **calls}, rounds)
        del seconds["untimed"]
        targets = {f"{WRITE} / {PLAIN}": "<= 1.1", f"{TRANSFORM} / {SQL}": SQL_TARGETS.get(rule_count, "")}
        results = Results(self.name, rule_count, SEED, targets)
        results.add("matches", "", answers.row_count)
        results.add("building the layout", "s", build_s)
        for name, values in seconds.items():
            results.add(name, "s", *values)
        for top, bottom in ((WRITE, PLAIN), (TRANSFORM, SQL), (TRANSFORM, DUCKDB), (WRITE, DUCKDB)):
            results.add_ratio(f"{top} / {bottom}", seconds[top], seconds[bottom])
        return results

    def small_build(self, rounds: int) -> Results:
        """Return the CPU time of a small build with Spark's default number of partitions, and with two."""
        folder = self.folder / "small-build"
        rules = self.spark.read.parquet(_write_rules(draw_alerts(self.flights, BUILD_RULES, SEED), folder))
        earlier = self.spark.conf.get(PARTITIONS_SETTING)

        def build_all() -> None:
            if (count := build(rules, str(folder / "layout")).subscriptions) != BUILD_RULES:
                raise AssertionError(f"the build has {count:,} of {BUILD_RULES:,} rules")

        def run(partitions: int) -> float:
            self.spark.conf.set(PARTITIONS_SETTING, partitions)
            return cpu_s(build_all)

        seconds = alternate({count: partial(run, count) for count in (200, 2)}, rounds, warm_up=1)
        self.spark.conf.set(PARTITIONS_SETTING, str(earlier))
        results = Results("flight alerts", BUILD_RULES, SEED, {"200 partitions / 2": "<= 1.2"})
        for count, values in seconds.items():
            results.add(f"{count} partitions", "s", *values)
        results.add_ratio("200 partitions / 2", seconds[200], seconds[2])
        return results


def _write_rules(alerts: Sequence[Alert], folder: Path) -> str:
    """Write a table of rules whose ids sort in their order, so that handles count them from 1."""
    folder.mkdir()
    ids = [f"{number:09}" for number in range(len(alerts))]
    pq.write_table(pa.table({"id": ids, "expr": [json.dumps(one.expr) for one in alerts]}), folder / "rules")
    return str(folder / "rules")
