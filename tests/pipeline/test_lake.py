"""Tables as data lakes have them give the naive matcher's answer on every route."""

import gzip
import json
import shutil
from datetime import datetime
from decimal import Decimal
from itertools import product
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner, Result
from pyarrow import orc

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster import Attribute, Schema
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.pipeline.batch import explain, match_events, match_files
from pubsub_cluster.pipeline.io.listing import list_input
from pubsub_cluster.pipeline.prepare.events import prepare_events
from pubsub_cluster.readers.options import ReadOptions
from tests.pipeline.folders import write_folder
from tests.pipeline.random_tables import RandomTable
from tests.support.scale import scaled

ROUTES = ("auto", "spark")
BASIC = {"de": 'country = "DE"', "other": 'amount > 10 AND NOT country = "DE"'}
OPEN = Schema()


def layout_of(folder: Path, expressions: dict[str, str], schema: Schema = OPEN, parts: int = 1) -> Path:
    write_folder(
        folder / "layout", [{"id": name, "expr": one} for name, one in expressions.items()], schema, parts
    )
    return folder / "layout"


def declare(**domains: str) -> Schema:
    return Schema(tuple(Attribute(name, domain) for name, domain in domains.items()))


def put(path: Path, content: bytes | None = None, **columns: Any) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    if content is None:
        pq.write_table(pa.table(columns), path)
    else:
        path.write_bytes(content)


def outcome(result: DataFrame) -> tuple[list[tuple[int, str]], list[tuple[str, int]]]:
    """Return the matches, and the file name and row count of each reject."""
    rows = result.collect()
    rejects = [json.loads(row["reject"]) for row in rows if row["reject"]]
    pairs = sorted((int(row["event_id"]), row["id"]) for row in rows if not row["reject"])
    return pairs, sorted((Path(one["file"] or "").name, one["rows"]) for one in rejects)


def matched(spark: SparkSession, path: Path | str, layout: Path, **options: Any) -> Any:
    return outcome(match_files(spark, [str(path)], layout, ids=True, **options))


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_random_tables_match_correctly_on_every_route(spark: SparkSession, tmp_path: Path, seed: int) -> None:
    lake, layout = RandomTable(seed), tmp_path / "layout"
    write_folder(layout, lake.subscriptions)
    lake.write(tmp_path / "parquet", "parquet")
    lake.write(tmp_path / "ndjson", "ndjson")
    spark.conf.set("spark.sql.session.timeZone", "America/New_York")
    try:
        for form, route in product(("parquet", "ndjson"), ROUTES):
            assert matched(spark, tmp_path / form, layout, route=route) == (lake.expected(), []), (
                form,
                route,
            )
    finally:
        spark.conf.unset("spark.sql.session.timeZone")


def test_tables_written_by_spark_match_in_every_format(spark: SparkSession, tmp_path: Path) -> None:
    holding = [
        'country = "DE"', 'user.name = "ann"', 'items.sku = "k1"', 'labels.env = "prod"', "event_id = 77",
        "acct = 9007199254740993", 'ts = "9999-12-31T00:00:00Z"', 'ANY ATTRIBUTE CONTAINS "fog"',
        "live = true",
    ]  # fmt: skip
    failing = ["NOT EXISTS user.name", 'labels.k = "env"', "acct = 9007199254740992", "ts < 0"]
    layout = layout_of(tmp_path, {one: one for one in holding + failing}, declare(ts="timestamp"))
    frame = spark.sql(
        "select 77 event_id, 'DE' country, named_struct('name', 'ann') user, map('env', 'prod') labels, "
        "array(named_struct('sku', 'k1')) items, cast(9007199254740993 as decimal(38, 0)) acct, "
        "timestamp '9999-12-31T00:00:00Z' ts, 'thick fog' note, true live"
    )
    expected = (sorted((77, one) for one in holding), [])
    assert outcome(match_events(frame, layout, ids=True)) == expected
    for form in ("parquet", "orc", "json"):
        frame.write.partitionBy("country", "live").save(str(tmp_path / form), form)
        assert matched(spark, f"file:{tmp_path / form}", layout) == expected, form
    assert matched(spark, tmp_path / "parquet/*/*/*.parquet", layout, route="spark") == expected
    frame.createOrReplaceTempView("lake_events")
    assert matched(spark, "lake_events", layout, format="table") == expected
    with pytest.raises(CallerError, match="'nowhere' cannot be read"):
        matched(spark, "nowhere", layout, format="table")

    paths = dict.fromkeys(["country", "user.name", "items.sku", "labels.env", "note"], "string")
    schema = declare(**paths, acct="integer", ts="timestamp", live="boolean")
    made = prepare_events(spark, [str(tmp_path / "parquet")], schema, str(tmp_path / "prepared"))
    assert matched(spark, made.events, layout) == (expected[0], [("", 0)])  # `labels.k` has no column


def test_variants_and_the_legacy_calendar_are_left_to_spark(spark: SparkSession, tmp_path: Path) -> None:
    layout = layout_of(tmp_path, {"old": 'day = "1000-01-01"', "variant": "v.a.b = 2"})
    spark.conf.set("spark.sql.parquet.datetimeRebaseModeInWrite", "LEGACY")
    try:
        spark.sql("select 1 event_id, date '1000-01-01' day").write.parquet(str(tmp_path / "old"))
    finally:
        spark.conf.unset("spark.sql.parquet.datetimeRebaseModeInWrite")
    assert matched(spark, tmp_path / "old", layout) == ([(1, "old")], [("", 0)])
    if not spark.version.startswith("3."):
        spark.sql("""select 1 event_id, parse_json('{"a": [{"b": 2}]}') v""").write.parquet(
            str(tmp_path / "v")
        )
        assert matched(spark, tmp_path / "v", layout) == ([(1, "variant")], [("", 0)])


@pytest.mark.parametrize("route", ROUTES)
def test_untidy_folder_is_matched_and_bad_files_are_rejected(
    spark: SparkSession, tmp_path: Path, route: str
) -> None:
    events, layout = tmp_path / "events", layout_of(tmp_path, BASIC)
    for name in ("000000_0", "_temporary/0/a.parquet", ".spark-staging-1/a.parquet"):
        put(events / name, event_id=[1], amount=[20])
    put(
        events / "2026/b.parquet",
        event_id=pa.array([2, None], pa.int32()),
        country=pa.array(["DE"] * 2).dictionary_encode(),
    )
    put(events / "c.parquet", event_id=[3], amount=pa.array([20], pa.int32()), country=pa.nulls(1))
    put(events / "d.parquet", b"PAR1 and nothing else")
    put(events / "e+ f.parquet", event_id=[4], country=pa.array(["DE"], pa.string_view()))
    put(events / "README.md", b"events")
    pairs = [(1, "other"), (2, "de"), (3, "other"), (4, "de")]
    assert matched(spark, events, layout, route=route) == (pairs, [("b.parquet", 1), ("d.parquet", 0)])
    numbered, _ = matched(spark, events, layout, route=route, event_id=None)
    assert [divmod(number, 1 << 40) for number, _ in numbered] == [(0, 0), (1, 0), (1, 1), (2, 0), (4, 0)]


def test_input_listing_skips_uncommitted_files_and_refuses_unreadable_paths(
    spark: SparkSession, tmp_path: Path
) -> None:
    source, sink, delta = tmp_path / "source", tmp_path / "sink", tmp_path / "lake/delta"
    put(source / "a.parquet", event_id=[1])
    writer = (
        spark.readStream.schema("event_id long").parquet(str(source)).writeStream.trigger(availableNow=True)
    )
    assert writer.start(str(sink), checkpointLocation=str(tmp_path / "checkpoint")).awaitTermination(100)
    committed = [str(path) for path in sink.glob("*.parquet")]
    shutil.copy(committed[0], sink / "uncommitted.parquet")
    assert list(list_input(spark, [str(sink), str(source)]).files) == [*committed, str(source / "a.parquet")]
    with pytest.raises(CallerError, match=r"cannot be found.*nowhere"):
        list_input(spark, [str(source), str(tmp_path / "nowhere")])
    put(delta / "p=1/a.parquet", event_id=[1])
    put(delta / "_delta_log/0.json", b"{}")
    with pytest.raises(CallerError, match="delta format, and Spark has no connector"):
        matched(spark, delta, layout_of(tmp_path, BASIC))
    for path in (delta.parent, delta / "p=1", delta / "*/*.parquet"):
        with pytest.raises(CallerError, match="may hold deleted rows"):
            list_input(spark, [str(path)])


def test_only_declared_columns_refuse_an_event_and_only_once(spark: SparkSession, tmp_path: Path) -> None:
    layout = layout_of(tmp_path, BASIC, declare(seats="integer"), parts=2)
    path, room = tmp_path / "a.parquet", explain(layout).layout_bytes * 2 // 3
    put(
        path,
        event_id=[1, 2, 3],
        country=["DE"] * 3,
        seats=[None, "many", None],
        amount=[0.0, 0.0, float("nan")],
    )
    for route in ROUTES:
        assert matched(spark, path, layout, route=route, room_bytes=room) == (
            [(1, "de"), (3, "de")],
            [("a.parquet", 1)],
        )
    frame = spark.range(0, 16, 1, 16).selectExpr("id event_id", "id amount", "'DE' country")
    assert match_events(frame, layout, room_bytes=room).rdd.getNumPartitions() == 32


def test_event_types_are_validated_on_every_route(spark: SparkSession, tmp_path: Path) -> None:
    types = [{"name": "trip", "attributes": [{"name": "country"}, {"name": "seats"}]}]
    schema = Schema.from_json({**declare(country="string", seats="integer").to_json(), "types": types})
    layout = layout_of(tmp_path, {"de": BASIC["de"]}, schema)
    event = {"event_id": 1, "event_type": "trip", "country": "DE", "seats": 2}
    put(tmp_path / "p=1/a.parquet", **{name: [value] for name, value in event.items()})
    put(tmp_path / "p=1/a.ndjson", json.dumps(event).encode())
    for name, route in (("a.parquet", "auto"), ("a.parquet", "spark"), ("a.ndjson", "auto")):
        assert matched(spark, tmp_path / "p=1" / name, layout, route=route, drop=["p"]) == ([(1, "de")], [])


def test_the_command_explains_and_reports(spark: SparkSession, tmp_path: Path) -> None:
    command = ["pipeline", "match", "--layout", str(layout_of(tmp_path, BASIC))]
    put(tmp_path / "a.parquet", event_id=[1], amount=[20])
    output = CliRunner().invoke(cli, [*command, str(tmp_path / "a.parquet"), "--explain"]).output
    assert "route: direct, because it is local Parquet" in output and "without column: country" in output
    command += ["--output", str(tmp_path / "out")]
    done = CliRunner().invoke(cli, [*command, str(tmp_path / "a.parquet")])
    assert done.exit_code == 1 and "no column holds `country`" in done.stderr
    put(
        tmp_path / "lines/a.ndjson.gz",
        gzip.compress(b'{"event_id":"a","country":"DE"}\n\n{"country":"DE"}\n{'),
    )
    put(tmp_path / "lines/b.ndjson.gz", b"no archive")
    done = CliRunner().invoke(cli, [*command, str(tmp_path / "lines"), "--json"])
    summary = json.loads(done.stdout)
    assert (done.exit_code, summary["matches"], summary["rejected_rows"], summary["route"]) == (
        1,
        2,
        1,
        "spark",
    )
    assert {"the file cannot be read"} < {one["reason"] for one in summary["rejects"]}


def test_prepare_keeps_ids_arrays_and_underscores(spark: SparkSession, tmp_path: Path) -> None:
    path, schema = (
        tmp_path / "a.ndjson",
        declare(_source="string", _index="integer", tags="string", x="float"),
    )
    put(path, b'{"event_id":9,"_source":"web","_index":1,"tags":["red","b"],"country":"DE"}')
    made = prepare_events(spark, [str(path)], schema, str(tmp_path / "out"))
    expected = {"event_id": "9", "_source": "web", "_index": 1, "tags": ["red", "b"], "x": None}
    assert pq.read_table(made.events).to_pylist() == [expected]
    assert (made.left_out, made.without_column) == (["country"], ["x"])
    made = prepare_events(spark, [str(path)], schema, str(tmp_path / "typo"), id_column="uid")
    assert made.reasons == {"the event has no id in 'uid'": 1}
    put(
        tmp_path / "t/_source=web/a.parquet",
        _index=pa.array([Decimal(2**53 + 1), Decimal(2**70)], pa.decimal128(38, 0)),
    )
    made = prepare_events(spark, [str(tmp_path / "t")], schema, str(tmp_path / "decimal"))
    assert (
        pq.read_table(made.events).to_pylist() == [{"_source": "web", "_index": 2**53 + 1}]
        and made.rejected == 1
    )


def test_csv_variants_are_read_alike(spark: SparkSession, tmp_path: Path) -> None:
    note = '"Köln\n\nthen fog, later rain"'
    plain = f"event_id,zip,note,price,ts\n#,01234,{note},1.5,2026-01-01 01:00:00\n"
    saved = {
        "orders [1].csv": (plain, "utf-8-sig"),
        "totals.csv": (f"{plain}Subtotal,,,1.5,\n", "utf-8"),
        "little.csv": (plain, "utf-16"),
        "big.csv": ("\ufeff" + plain, "utf-16-be"),
        "title.csv": ("Orders\n\n" + plain, "utf-8"),
        "pandas.csv": (f",event_id,zip,note,price,ts,,\n0,#,01234,{note},1.5,1767225600,,\n", "utf-8"),
        "german.csv": (
            f"note;price;zip;ts;event_id\r\n{note};1,5;01234;2026-01-01 00:00:00+00;#\r\n",
            "utf-8",
        ),
        "zip=01234/tabs.tsv": (f"event_id\tnote\tprice\tts\n#\t{note}\t1.5\t2026-01-01T00:00:00Z", "utf-8"),
    }
    for number, (name, (text, encoding)) in enumerate(saved.items()):
        put(tmp_path / "raw" / name, text.replace("#", str(number)).encode(encoding))
    put(tmp_path / "raw/bare.csv", b"1,2\n3,4\n")
    ts = Attribute("ts", "timestamp", unit="s", zone="Europe/Berlin")
    schema = Schema((*declare(zip="string", note="string", price="float").attributes, ts))
    rule = (
        f'zip = "01234" AND note = {json.dumps(note[1:-1])} AND price = 1.5 AND ts = "2026-01-01T00:00:00Z"'
    )
    layout, pairs = layout_of(tmp_path, {"all": rule}, schema), [(n, "all") for n in range(len(saved))]
    assert matched(spark, tmp_path / "raw", layout) == (pairs, [("bare.csv", 0)])
    made = prepare_events(spark, [str(tmp_path / "raw")], schema, str(tmp_path / "out"))
    assert matched(spark, made.events, layout) == (pairs, [])
    assert [Path(bad.file).name for bad in made.bad_files] == ["bare.csv"]


def test_csv_with_quoted_line_breaks_is_read_whole(spark: SparkSession, tmp_path: Path) -> None:
    count, layout = 30_000, layout_of(tmp_path, {"de": 'country = "DE" AND amount = 20'})
    rows = [f'{n},"a{" " if n < 25_000 else chr(10)}{"b" * 40}",20' for n in range(count)]
    put(tmp_path / "t/country=DE/a.csv", "\n".join(["event_id,note,amount", *rows]).encode())
    spark.conf.set("spark.sql.files.maxPartitionBytes", "700000")
    try:
        assert matched(spark, tmp_path / "t", layout) == ([(n, "de") for n in range(count)], [])
    finally:
        spark.conf.unset("spark.sql.files.maxPartitionBytes")


def test_a_csv_cell_is_read_as_each_rule_compares_it(spark: SparkSession, tmp_path: Path) -> None:
    put(tmp_path / "t/a.csv", b'event_id,hour,amount\n1,08,"-$1,200.00"\n2,09,$5.00\n3,10,$7.50\n')
    rules = {"late": "hour >= 9", "nine": "hour = '09'", "other": "hour != 9", "debit": "amount < -1000"}
    found, rejects = matched(spark, tmp_path / "t", layout_of(tmp_path, rules))
    assert (found, rejects) == (
        [(1, "debit"), (1, "other"), (2, "late"), (2, "nine"), (3, "late"), (3, "other")],
        [],
    )


def test_csv_options_resolve_ambiguity(spark: SparkSession, tmp_path: Path) -> None:
    put(tmp_path / "a.csv", b'ts||price||note\n20260101||1.234||"a||b"\n')
    given = (spark, [str(tmp_path / "a.csv")], declare(ts="timestamp", price="float", note="string"))
    made = prepare_events(*given, str(tmp_path / "guessed"), options={"sep": "||"})
    assert "early 1970" in made.notes[-1]
    csv = ReadOptions(date_format="%Y%m%d", decimal=",")
    made = prepare_events(*given, str(tmp_path / "told"), options={"sep": "||"}, csv=csv)
    assert pq.read_table(made.events).to_pylist() == [
        {"ts": datetime(2026, 1, 1), "price": 1234, "note": "a||b"}
    ]


@pytest.mark.parametrize("name", ["a.ndjson", "a.parquet"])
def test_date_formats_and_lower_names_apply_beyond_csv(
    spark: SparkSession, tmp_path: Path, name: str
) -> None:
    if name == "a.ndjson":
        put(tmp_path / name, b'{"At": {"day": "14.03.2026"}}\n')
    else:
        pq.write_table(pa.table({"At": [{"day": "14.03.2026"}]}), tmp_path / name)
    given = (spark, [str(tmp_path / name)], declare(**{"at.day": "string"}), str(tmp_path / "out"))
    made = prepare_events(*given, csv=ReadOptions(date_format="%d.%m.%Y", lower_names=True))
    assert (pq.read_table(made.events).to_pylist(), made.notes) == ([{"at.day": "2026-03-14"}], ())


def test_a_prepared_table_refuses_tests_of_lost_structure(spark: SparkSession, tmp_path: Path) -> None:
    items = [{"sku": "a", "n": 1}, {"sku": "b", "n": 2}]
    event = {"event_id": 1, "items": items, "tags": ["x", "y"], "user": {"name": None, "age": 3}}
    put(tmp_path / "a.ndjson", json.dumps(event).encode())
    domains = {"items.sku": "string", "items.n": "integer", "user.name": "string", "user.age": "integer"}
    schema = declare(**domains, tags="string")
    made = prepare_events(spark, [str(tmp_path / "a.ndjson")], schema, str(tmp_path / "out"))
    lost = ['ANY items (sku = "a" AND n = 2)', "items[1].n = 2", "user.name IS PRESENT"]
    kept = ["items.n = 2", "ALL items.n (@ > 0)", 'tags[1] = "y"', "ANY user (age = 3)", "user.name IS NULL"]
    layout = layout_of(tmp_path, {rule: rule for rule in lost + kept})
    assert matched(spark, made.events, layout) == (
        [(1, rule) for rule in sorted(kept)],
        [("", 0)] * len(lost),
    )
    with pytest.raises(CallerError, match=r"3 rule.* invalid: .* has flattened"):
        match_events(spark.read.parquet(made.events), layout, strict=True)


def stream_once(folder: Path, *options: str) -> Result:
    paths = [f"--{name}={folder / name}" for name in ("layout", "output", "checkpoint")]
    return CliRunner().invoke(cli, ["pipeline", "stream", str(folder / "in"), "--once", *paths, *options])


@pytest.mark.parametrize("form", ["orc", "csv"])
def test_orc_and_csv_files_can_be_streamed(spark: SparkSession, tmp_path: Path, form: str) -> None:
    layout_of(tmp_path, {"de": 'country = "DE" AND amount = 1234'})
    folder = tmp_path / "in/country=DE"
    put(folder / f"bad.{form}", b"1,2\n3,4\n")
    if form == "orc":
        orc.write_table(pa.table({"event_id": [1, 2], "amount": [1234, 5]}), folder / "a.orc")
    else:
        put(folder / "a.csv", b"event_id;amount\n1;1.234\n2;5\n")
    done = stream_once(tmp_path, "--format", form, *(["--decimal", ","] if form == "csv" else []))
    assert done.exit_code == 1 and "2 events, 1 match" in done.stdout, (done.output, done.exception)
    assert outcome(spark.read.parquet(str(tmp_path / "output"))) == ([(1, "de")], [(f"bad.{form}", 0)])


def test_a_stream_names_the_files_it_leaves_out(spark: SparkSession, tmp_path: Path) -> None:
    layout_of(tmp_path, BASIC)
    put(tmp_path / "in/a.csv", b"event_id,country\n1,DE\n")
    assert "no parquet files, but csv" in stream_once(tmp_path).stderr
    (tmp_path / "in/a.csv").unlink()
    put(tmp_path / "in/export", event_id=[1], country=["DE"])
    assert f"not named as parquet: {tmp_path}/in/export" in stream_once(tmp_path).stderr


@pytest.mark.parametrize("route", ROUTES)
def test_percent_encoded_partition_folders_are_decoded(
    spark: SparkSession, tmp_path: Path, route: str
) -> None:
    layout = layout_of(tmp_path, {"city": '`cité` IN ("Köln", "東京 +1")'})
    folders = ["cité=K%C3%B6ln", "cité=Köln", "cit%C3%A9=%E6%9D%B1%E4%BA%AC%20+1", "cité=Bonn"]
    for number, folder in enumerate(folders):
        put(tmp_path / "t" / folder / "a.parquet", event_id=[number])
    assert matched(spark, tmp_path / "t", layout, route=route) == ([(n, "city") for n in range(3)], [])
