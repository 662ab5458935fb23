"""Each option has its effect on every source and output of a stream, or is refused or warned about."""

import csv
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.user_warnings import PubSubWarning
from pubsub_cluster.readers.options import ReadOptions

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.pipeline import RunningCluster, arriving_files, match_stream
from pubsub_cluster.pipeline.streaming import sinks
from pubsub_cluster.pipeline.streaming.kafka import events_of_messages

WAIT_S = 120
EVENT = {
    "event_id": "e",
    "Day": "14.03.2026",
    "value": "v",
    "email": "x",
    "seller": {"phone": "x", "name": "n"},
    "dotted.name": "d",
}
RULES = [
    # Only an event on which `csv` and `drop` have had their effects matches.
    {
        "id": "clean",
        "expr": "day = '2026-03-14' AND seller.name = 'n' AND NOT email EXISTS AND NOT seller.phone EXISTS",
        "owner": "ann",
        "metadata": {"k": 1},
        "valid_until": 2_000_000,
    },
    {"id": "leak", "expr": "ANY ATTRIBUTE LIKE 'x'"},
]
READING = {
    "drop": ["email", "seller.phone", "owner"],
    "csv": ReadOptions(date_format="%d.%m.%Y", lower_names=True),
    "strict": True,
}
RESULT = {"keep": {"value": "value", "email": "mail"}, "owners": True, "metadata": True, "per_event": True}
ROW = {
    "event_id": "e",
    "ids": ["clean"],
    "owners": ["ann"],
    "metadata": ['{"k":1}'],
    "value": "v",
    "mail": "x",
}


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def source(spark: SparkSession, kind: str, event: dict[str, Any] = EVENT) -> tuple[DataFrame, dict[str, Any]]:
    """Return a stream of one event. A table is any streaming DataFrame with columns, as from Delta."""
    table, folder = pa.Table.from_pylist([event]), str(Path("in").absolute())
    if kind == "kafka":  # the rows of Spark's connector; `tests/external` has a real broker
        pq.write_table(pa.table({"value": [json.dumps(event).encode(), None]}), "in/a.parquet")
        messages = spark.readStream.schema("value binary").parquet(folder)
        return events_of_messages(messages, "event_id"), {"json": "value"}
    if kind in ("parquet", "table"):
        pq.write_table(table, "in/a.parquet")
    elif kind == "csv":
        [row] = table.flatten().to_pylist()
        with open("in/a.csv", "w", newline="") as file:
            csv.writer(file).writerows([row, row.values()])
    else:
        Path("in/a.json").write_text(json.dumps(event))
    if kind == "table":
        return spark.readStream.schema(spark.read.parquet(folder).schema).parquet(folder), {}
    return arriving_files(spark, "in", kind=kind)


def run(
    spark: SparkSession, kind: str, output: Any, event: dict[str, Any] = EVENT, **options: Any
) -> list[str]:
    """Match the event, and return the notes of its micro-batch."""
    events, given = source(spark, kind, event)
    query = match_stream(events, RULES, output, "checkpoint", once=True, at_us=1, **given, **options)
    assert query.awaitTermination(WAIT_S)
    return json.loads(max(Path("checkpoint/pubsub_cluster").glob("batch-*")).read_text())["notes"]


@pytest.mark.parametrize(
    ("kind", "output"),
    [
        ("parquet", "function"), ("csv", "function"), ("ndjson", "folder"), ("json", "function"),
        ("table", "table"), ("kafka", "kafka"),
    ],
)  # fmt: skip
def test_options_apply_to_each_source_and_output(
    spark: SparkSession, monkeypatch: pytest.MonkeyPatch, kind: str, output: str
) -> None:
    """Sources and outputs meet only in the result, so each of them is tried once."""
    rows: list[dict[str, Any]] = []

    def take(found: DataFrame, _: int = 0) -> None:
        rows.extend(row.asDict() for row in found.collect())

    if output == "function":
        run(spark, kind, take, **READING, **RESULT)
    elif output == "folder":
        run(spark, kind, "out", **READING, **RESULT)
        rows = pq.read_table("out").to_pylist()
    elif output == "table":
        run(spark, kind, "option_rows", output_format="table", **READING, **RESULT)
        take(spark.table("option_rows"))
        spark.sql("DROP TABLE option_rows")
    else:
        monkeypatch.setattr(sinks, "require_kafka", lambda _: None)
        monkeypatch.setattr("pyspark.sql.DataFrameWriter.save", lambda writer: take(writer._df))
        run(spark, kind, "kafka://127.0.0.1:1/out", **READING, **RESULT)
        rows = [json.loads(row["value"]) for row in rows]
    assert [{name: row[name] for name in ROW} for row in rows] == [ROW]


def test_options_apply_to_the_event_inside_an_envelope(spark: SparkSession) -> None:
    rows: list[Any] = []
    entries = [{"id": "1", "timestamp": 1, "message": json.dumps(EVENT)}]
    envelope = {"event_id": "e", "messageType": "DATA_MESSAGE", "logGroup": "g", "logEvents": entries}
    envelope["owner"] = "x"
    run(
        spark,
        "ndjson",
        lambda found, _: rows.extend(found.collect()),
        envelope,
        envelope="auto",
        **READING,
        **RESULT,
    )
    assert [{name: row[name] for name in ROW} for row in rows] == [ROW]


def test_a_cluster_does_not_get_what_is_dropped(spark: SparkSession) -> None:
    with Cluster(shards=1, replicas=1, pin=False) as cluster, cluster.client() as client:
        client.subscribe("value EXISTS")
        client.queue_put("alerts")
        with pytest.warns(PubSubWarning, match="`keep` has no effect"):
            run(spark, "kafka", RunningCluster(cluster.data_dir), keep=["value"], **READING)
        [delivered] = client.queue_receive("alerts", wait_s=WAIT_S)
    kept = {name: EVENT[name] for name in ("event_id", "value", "dotted.name")}
    assert delivered.event == kept | {"day": "2026-03-14", "seller": {"name": "n"}}


def test_options_without_an_effect_are_named(spark: SparkSession) -> None:
    options = {"drop": ["Email", "seller.fax"], "csv": ReadOptions(separator=";"), "json": "email"}
    with pytest.warns(PubSubWarning) as warned:
        notes = run(spark, "parquet", lambda *_: None, kafka_options={"kafka.acks": "all"}, **options)
    said = " ".join([*notes, *(str(one.message) for one in warned)])
    for text in ("--separator has no", "input: Email, seller.fax", "`json` has no", "--kafka-option) has no"):
        assert text in said


@pytest.mark.long
def test_a_star_import_leaves_the_name_spark_alone() -> None:
    program = "import pubsub_cluster.pipeline.spark\nspark = 1\nfrom pubsub_cluster.pipeline import *\n"
    program += "assert spark == 1 and all(map(callable, (build, match, match_stream, RuleTable)))"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=WAIT_S)
