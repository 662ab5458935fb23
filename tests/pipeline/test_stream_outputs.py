"""A stream writes to a function, a table in the catalog, or a running cluster."""

import json
import runpy
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster
from pubsub_cluster.cli.pipeline.command import pipeline
from tests.support.layout_folders import build_folder

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.pipeline import arriving_files, match_stream

WAIT_S = 120
ROOT = Path(__file__).parents[2]
RULES = [{"id": "cheap", "expr": "price < 3"}, {"id": "free", "expr": "price = 0"}]
EVENTS = [{"event_id": n, "price": n % 10, "title": f"t{n}" if n % 3 else None} for n in range(30)]
MATCHED = [one for one in EVENTS if one["price"] < 3]


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    build_folder(tmp_path / "layout", RULES)
    Path("in").mkdir()
    pq.write_table(pa.Table.from_pylist([*EVENTS, {"event_id": None, "price": 0}]), "in/a.parquet")


def run(spark, rules, output, checkpoint="checkpoint", **options):
    events, given = arriving_files(spark, "in")
    query = match_stream(events, rules, output, checkpoint, once=True, **given, **options)
    assert query.awaitTermination(WAIT_S)
    return json.loads(max(Path(checkpoint, "pubsub_cluster").glob("batch-*")).read_text())


def test_a_function_gets_the_matches_of_each_micro_batch(spark):
    calls = []

    def take(found, batch_id):
        calls.append((batch_id, sorted((row.event_id, row.title, row.ids) for row in found.collect())))

    record = run(spark, "layout", take, keep=["title"], per_event=True)
    ids = [["cheap", "free"][: 1 + (one["price"] == 0)] for one in MATCHED]
    assert calls == [(0, [(one["event_id"], one["title"], ids[at]) for at, one in enumerate(MATCHED)])]
    assert (record["events"], record["rejected_rows"]) == (31, 1)


def test_a_table_is_created_or_keeps_its_format(spark):
    columns = "event_id long, handle long, id string, reject string, batch_id long, outcome string"
    spark.sql(f"CREATE TABLE existing_alerts ({columns}) USING orc PARTITIONED BY (outcome)")
    for name in ("new_alerts", "existing_alerts"):
        run(spark, "layout", name, f"{name}_checkpoint", output_format="table")
        counts = spark.table(name).groupBy("outcome").count().collect()
        assert dict(map(tuple, counts)) == {"match": 12, "reject": 1}
        spark.sql(f"DROP TABLE {name}")


def test_a_cluster_gets_each_whole_event_that_matched_once(spark):
    with Cluster(pin=False) as cluster, cluster.client(tenant="shop") as client:
        client.subscribe_many(RULES)
        client.queue_put("alerts")
        command = f"stream in --cluster --data {cluster.data_dir} --tenant shop --timeout {WAIT_S}"
        for _ in range(2):  # the second run replays the micro-batch
            done = CliRunner().invoke(pipeline, f"{command} --checkpoint checkpoint --once --json")
            record = json.loads(done.stdout)
            for commit in Path("checkpoint/commits").iterdir():
                commit.unlink()
        assert (record["events"], record["matches"], done.exit_code) == (31, 12, 1)
        with cluster.client() as operator:
            assert operator.status()["counters"]["events_matched"] == len(MATCHED)
        delivered = [one.event for one in client.queue_receive("alerts", max=100, wait_s=WAIT_S)]
        assert delivered == [
            {name: value for name, value in one.items() if value is not None} for one in MATCHED
        ]


def test_the_scale_out_example_follows_a_new_rule(spark, tmp_path, capsys):
    runpy.run_path(str(ROOT / "examples/spark_scale_out.py"))["main"](spark, tmp_path)
    *heard, last = capsys.readouterr().out.splitlines()
    assert sorted(heard) == [
        *(f"ann hears of Bike {n}" for n in (0, 1, 1000, 1001)),
        "bob hears of Bike 1999",
    ]
    assert last == "The cluster saw 5 of 2,000 events."


def test_a_stream_outlasts_rules_that_name_none_of_its_columns(spark, tmp_path):
    Path("rules.ndjson").write_text(json.dumps(RULES[0]))
    pq.write_table(pa.Table.from_pylist(EVENTS), "in/b.parquet")
    events = spark.readStream.schema("event_id long, price long").option("maxFilesPerTrigger", 1)
    counts = []

    def take(found, batch_id):
        counts.append(found.count())
        Path("rules.ndjson").write_text('{"expr": "colour = 1"}')

    query = match_stream(events.parquet(str(tmp_path / "in")), "rules.ndjson", take, "checkpoint", once=True)
    assert query.awaitTermination(WAIT_S) and counts == [len(MATCHED), 0]
    assert "no column holds `colour`" in max(Path("checkpoint/pubsub_cluster").glob("batch-*")).read_text()
    # The rules in use at a restart do not stop it either, so that it can follow their repair.
    query = match_stream(events.parquet(str(tmp_path / "in")), "rules.ndjson", take, "checkpoint", once=True)
    assert query.awaitTermination(WAIT_S)


def test_kept_columns_have_one_type_in_all_micro_batches(spark):
    Path("in/a.parquet").unlink()
    files = [
        {"size": pa.array([1, 2], pa.int32()), "note": ["a", None], "seller": [{"name": "ann"}, None]},
        {"size": [3.0, 4.0], "note": [7, 8], "seller": [{"name": "bob", "age": 3}, None]},
        {},
    ]
    notes = []
    for at, columns in enumerate(files):
        events = pa.table({"event_id": [2 * at, 2 * at + 1], "price": [1, 1], **columns})
        pq.write_table(events, f"in/{at}.parquet")
        notes.append(run(spark, "layout", "out", keep=["size", "note", "seller"])["notes"])
    rows = pq.read_table("out", columns=["event_id", "size", "note", "seller"]).sort_by("event_id")
    assert len({str(pq.read_schema(file).types) for file in Path("out").rglob("*.parquet")}) == 1
    assert rows["size"].to_pylist() == [1, 2, 3, 4, None, None]
    assert rows["note"].to_pylist() == ["a", None, "7", "8", None, None]
    assert rows["seller"].to_pylist() == [{"name": "ann"}, None, {"name": "bob"}, None, None, None]
    assert [len(one) for one in notes] == [0, 1, 0] and "'seller' is struct" in notes[1][0]
