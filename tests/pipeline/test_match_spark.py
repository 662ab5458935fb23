"""Matching on Spark gives the same answers on every input route, and reports failures."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.storage.layout_folder import map_part
from tests.pipeline.folders import write_folder
from tests.support import times
from tests.support.mixed_catalogue import assert_has_every_method, mixed_events, mixed_rules, naive_matches

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import SparkSession

from pubsub_cluster.pipeline.batch import explain, match, match_events, match_files
from pubsub_cluster.pipeline.results import matches, rejects, write_result

SUBSCRIPTIONS = (
    {"id": "dear", "owner": "ann", "expr": "price >= 7.5"},
    {"id": "late", "owner": "bob", "expr": "when > 1000000 AND symbol = 'ABC'"},
    {"id": "none", "owner": "ann", "expr": "NOT symbol exists AND live = true"},
    {"id": "many", "owner": "bob", "expr": "count in (1, 3, 5) OR tags = 'x'"},
)
EVENTS: list[dict[str, Any]] = [
    {
        "event_id": at,
        "price": None if at % 4 == 0 else 5.0 + at,
        "when": at * 400_000,
        "symbol": ("ABC", "XYZ", None)[at % 3],
        "live": (True, False, None)[at % 3 - 2],
        "count": at,
        "tags": [None, [], ["x", "y"]][at % 3],
    }
    for at in range(12)
]


def naive_pairs() -> list[tuple[int, str]]:
    naive = NaiveMatcher()
    for one in SUBSCRIPTIONS:
        naive.subscribe(one["id"], parse_text(one["expr"]))
    found = []
    for event in EVENTS:
        known = {name: value for name, value in event.items() if value is not None and name != "event_id"}
        found += [(event["event_id"], name) for name in naive.match(known)]
    return sorted(found)


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("match")
    write_folder(folder / "layout", SUBSCRIPTIONS, parts=2)
    (folder / "events").mkdir()
    table = pa.Table.from_pylist(EVENTS)
    pq.write_table(table.slice(0, 7), folder / "events" / "a.parquet", row_group_size=2)
    pq.write_table(table.slice(7), folder / "events" / "b.parquet")
    return folder


def pairs(result: Any) -> list[tuple[int, str]]:
    return sorted((row["event_id"], row["id"]) for row in matches(result).collect())


def test_every_input_route_agrees_with_the_naive_matcher(spark: SparkSession, place: Path) -> None:
    expected = naive_pairs()
    assert len(expected) > 12
    frame = spark.read.parquet(str(place / "events"))
    assert pairs(match_events(frame, place / "layout")) == expected
    small = explain(place / "layout").layout_bytes * 2 // 3
    assert len(explain(place / "layout", small).bundles) == 2
    assert pairs(match_events(frame, place / "layout", room_bytes=small)) == expected
    from_files = match_files(spark, [str(place / "events")], place / "layout", room_bytes=small)
    assert pairs(from_files) == expected
    texts = [(event["event_id"], json.dumps({**event, "event_id": None})) for event in EVENTS]
    documents = spark.createDataFrame(texts, "event_id long, body string")
    assert pairs(match_events(documents, place / "layout", json="body")) == expected
    rows = match(frame, place / "layout", ids=False, owners=True).where("owner = 'ann'").collect()
    assert {row["handle"] for row in rows} == {1, 3}
    found = match(frame, place / "layout", room_bytes=small).select("event_id", "rule_id")
    assert sorted(map(tuple, found.collect())) == expected


def test_deferred_predicates_and_computed_attributes_agree(spark: SparkSession, tmp_path: Path) -> None:
    rules, events = mixed_rules(Random(0)), mixed_events(Random(1), 30)
    made = write_folder(tmp_path / "layout", [{"id": name, "expr": text} for name, text in rules.items()])
    assert_has_every_method(*map_part(made.paths[0]))
    columns = {name: [event.get(name) for event in events] for name in set().union(*events)}
    pq.write_table(pa.table({"event_id": range(len(events)), **columns}), tmp_path / "events.parquet")
    found = match_events(spark.read.parquet(str(tmp_path / "events.parquet")), tmp_path / "layout")
    answers = enumerate(naive_matches(rules, events))
    assert pairs(found) == [(at, name) for at, names in answers for name in names]


@pytest.mark.quick
def test_matches_and_rejects_are_written_separately(spark: SparkSession, place: Path, tmp_path: Path) -> None:
    (place / "events" / "c.parquet").write_bytes(b"PAR1 and nothing else")
    try:
        result = match_files(spark, [str(place / "events")], place / "layout")
        summary = write_result(result, tmp_path / "out")
    finally:
        (place / "events" / "c.parquet").unlink()
    assert summary["matches"] == len(naive_pairs())
    assert [Path(reported["file"]).name for reported in summary["rejects"]] == ["c.parquet"]
    written = spark.read.schema(result.schema).parquet(str(tmp_path / "out" / "outcome=match"))
    assert pairs(written) == naive_pairs()
    spark.conf.set("spark.sql.sources.partitionOverwriteMode", "dynamic")
    try:
        again = write_result(match_files(spark, [str(place / "events")], place / "layout"), tmp_path / "out")
    finally:
        spark.conf.unset("spark.sql.sources.partitionOverwriteMode")
    assert not again["rejects"] and not (tmp_path / "out" / "outcome=reject").exists()


def test_invalid_events_are_reported_as_rejects(spark: SparkSession, place: Path) -> None:
    frame = spark.createDataFrame(
        [("x", "{"), ("y", '{"price": 9}'), ("z", None)], "event_id string, body string"
    )
    result = match_events(frame.coalesce(1), place / "layout", json="body").cache()
    assert [row["event_id"] for row in matches(result).collect()] == ["y"]
    reported = rejects(result).collect()
    assert sorted((row["rows"], row["first"]) for row in reported) == [(1, "x"), (1, "z")]
    result.unpersist()


def test_killed_worker_does_not_change_the_result(spark: SparkSession, place: Path, tmp_path: Path) -> None:
    mark = str(tmp_path / "killed")

    def kill_once(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for batch in batches:
            if not os.path.exists(mark):
                open(mark, "w").close()
                os.kill(os.getpid(), signal.SIGKILL)
            yield batch

    frame = spark.read.parquet(str(place / "events"))
    result = match_events(frame.mapInArrow(kill_once, frame.schema), place / "layout")
    assert pairs(result) == naive_pairs() and os.path.exists(mark)


def test_decimals_and_floats_meet_their_thresholds(spark: SparkSession) -> None:
    frame = spark.sql("SELECT 1 event_id, 1.65 price, 12 quantity, 4.7F rating, array(23.1F) readings")
    rules = ["price * quantity = 19.80", "rating = 4.7", "readings = 23.1"]
    assert match(frame, [{"expr": one} for one in rules]).count() == len(rules)


@pytest.mark.filterwarnings("ignore")
def test_times_in_json_agree_with_the_naive_matcher(spark: SparkSession) -> None:
    items, events, expected = times.workload(3, is_flat=True)
    frame = spark.createDataFrame(list(enumerate(map(json.dumps, events))), "event_id long, body string")
    found = pairs(match_events(frame, items, json="body"))
    assert found == [(at, id) for at, ids in enumerate(expected) for id in ids]


def test_time_columns_are_compared_as_instants(spark: SparkSession) -> None:
    frame = spark.sql("SELECT 1 event_id, TIMESTAMP '2026-03-05 10:00:00.5Z' ts, DATE '2026-03-05' day")
    rules = ["ts > '2026-03-05T11:00+01:00'", "ts < TIMESTAMP '2026-03-05 10:00:01'", "day < `ts`"]
    assert match(frame, rules).count() == len(rules)


def test_invalid_input_is_refused_early(spark: SparkSession, place: Path) -> None:
    frame = spark.read.parquet(str(place / "events"))
    with pytest.raises(CallerError, match="event id column is missing"):
        match_events(frame, place / "layout", event_id="number")
    with pytest.raises(CallerError, match="no column holds"):
        match(frame.select("event_id"), place / "layout")
    with pytest.raises(CallerError, match="has an unsupported type"):
        match_events(frame, place / "layout", event_id="price")
    with pytest.raises(CallerError, match="cannot be found"):
        match_files(spark, [str(place / "nothing")], place / "layout")
