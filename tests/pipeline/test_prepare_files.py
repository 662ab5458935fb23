"""Files to Parquet with Spark: bad input is reported with its position and affects nothing else."""

from __future__ import annotations

import gzip
import json
import re
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SCHEMA = Schema((Attribute("n", DomainKind.INTEGER), Attribute("name", DomainKind.STRING)))


def rows_of(folder: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = pq.read_table(folder).to_pylist()
    return found


def by_place(rejects: str) -> list[tuple[Any, ...]]:
    return sorted(
        ((Path(row["file"]).name, row["row"], row["column"], row["value"]) for row in rows_of(rejects)),
        key=str,
    )


def test_every_kind_of_bad_csv_row_is_rejected(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.events import prepare_events

    raw = tmp_path / "raw"
    raw.mkdir()
    lines = [f"{i},x{i}" for i in range(40)]
    lines[20], lines[33] = "many,x20", "33"
    (raw / "a.csv").write_text("n,name\n\n" + "\n".join(lines) + '\n41,"a ""quoted"", one"\n,\n')
    (raw / "b.csv").write_text("name,n\ny,1\n")
    (raw / "c.csv.gz").write_bytes(gzip.compress(b"n,name\n" + b"5,z\n" * 100_000)[:150])
    (raw / "d.csv").write_text("n,name\n77,seven\n")
    size = spark.conf.get("spark.sql.files.maxPartitionBytes")
    spark.conf.set("spark.sql.files.maxPartitionBytes", "64")
    try:
        found = prepare_events(spark, [str(raw)], SCHEMA, str(tmp_path / "out"), on_stage=lambda _: None)
    finally:
        spark.conf.set("spark.sql.files.maxPartitionBytes", str(size))
    assert (found.files, found.rows, found.written, found.rejected) == (3, 43, 41, 2)
    assert {Path(bad.file).name for bad in found.bad_files} == {"c.csv.gz"}
    assert by_place(found.rejects)[:2] == [("a.csv", 21, "n", "many"), ("a.csv", 34, None, "33")]
    assert [place[:3] for place in by_place(found.rejects)[2:]] == [
        ("c.csv.gz", None, None),
    ]
    assert sum(found.reasons.values()) == 3
    events = rows_of(found.events)
    assert {(row["n"], row["name"]) for row in events if row["n"] in (41, 77, None)} == {
        (41, 'a "quoted", one'), (77, "seven"),
    }  # fmt: skip
    with pytest.raises(CallerError, match="the output exists"):
        prepare_events(spark, [str(raw / "d.csv")], SCHEMA, str(tmp_path / "out"))


def test_damaged_or_mistyped_parquet_files_are_rejected(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.events import prepare_events

    raw = tmp_path / "raw"
    raw.mkdir()
    pq.write_table(pa.table({"number": [1.0, 2.5, 3.0], "name": ["a", "b", "c"]}), raw / "a.parquet")
    pq.write_table(pa.table({"number": [4.0]}), raw / "b.parquet")
    (raw / "c.parquet").write_bytes(b"no parquet at all" * 10)
    found = prepare_events(
        spark, [str(raw)], SCHEMA, str(tmp_path / "out"), mapping={"number": "n"}, id_column="name"
    )
    assert [Path(bad.file).name for bad in found.bad_files] == ["c.parquet"]
    assert (found.rows, found.written, found.rejected) == (4, 3, 1)
    assert by_place(found.rejects)[0] == ("a.parquet", 2, "n", "2.5")
    assert sorted((row["event_id"], row["n"]) for row in rows_of(found.events) if row["event_id"]) == [
        ("a", 1), ("c", 3),
    ]  # fmt: skip
    assert found.without_column == ["name"]
    (raw / "c.parquet").unlink()
    pq.write_table(pa.table({"number": ["x"]}), raw / "c.parquet")
    with pytest.raises(CallerError, match="is string, which domain integer rejects"):
        prepare_events(spark, [str(raw)], SCHEMA, str(tmp_path / "other"), mapping={"number": "n"})
    with pytest.raises(CallerError, match="none of the files can be read"):
        (raw / "c.parquet").write_bytes(b"nothing")
        prepare_events(spark, [str(raw / "c.parquet")], SCHEMA, str(tmp_path / "other"))
    with pytest.raises(CallerError, match="cannot be found"):
        prepare_events(spark, [str(raw / "nowhere")], SCHEMA, str(tmp_path / "other"))


def test_json_lines_are_numbered_across_blocks(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.events import prepare_events

    lines = [json.dumps({"n": i, "name": f"x{i}"}) for i in range(30)]
    lines[3], lines[10], lines[25] = "", "{", '{"n": "25", "name": 5}'
    (tmp_path / "a.ndjson").write_text("\n".join(lines))
    size = spark.conf.get("spark.sql.files.maxPartitionBytes")
    spark.conf.set("spark.sql.files.maxPartitionBytes", "100")
    try:
        found = prepare_events(spark, [str(tmp_path / "a.ndjson")], SCHEMA, str(tmp_path / "out"))
    finally:
        spark.conf.set("spark.sql.files.maxPartitionBytes", str(size))
    assert (found.rows, found.written, found.rejected) == (29, 27, 2)
    assert [(row, column) for _, row, column, _ in by_place(found.rejects)] == [
        (11, None), (26, "n"), (26, "name"),
    ]  # fmt: skip


def test_yaml_and_json_documents_are_prepared_beside_lines(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    raw = tmp_path / "raw files"
    raw.mkdir()
    (raw / "a.json").write_text('{"id": "line", "expr": "n = 1"}\nn = 2\n')
    (raw / "b.yaml").write_text(
        "- {id: yaml, expr: n = 3, enabled: false}\n- {id: line, expr: n = 4}\n- word\n"
    )
    (raw / "c.json").write_text(json.dumps({"Rules": [{"Name": "aws", "EventPattern": '{"n": [5]}'}]}))
    found = prepare_subscriptions(spark, [str(raw)], SCHEMA, str(tmp_path / "out"))
    assert (found.files, found.read, found.written) == (3, 6, 4)
    states = {row["id"]: row["enabled"] for row in rows_of(found.subscriptions)}
    assert states == {"line": True, "a.json:2": True, "yaml": False, "aws": True}
    places = sorted((row["file"], row["row"]) for row in rows_of(found.rejects))
    assert places == [(str(raw / "b.yaml"), 2), (str(raw / "b.yaml"), 3)]
    assert prepare_subscriptions(spark, [str(raw / "b.yaml")], SCHEMA, str(tmp_path / "alone")).written == 2


def test_enabled_in_a_table_may_be_a_number_but_only_0_or_1(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    table = pa.table({"id": ["a", "b", None, "d"], "expr": ["n = 5"] * 4, "enabled": [0, 1, None, 2]})
    pq.write_table(table, path := tmp_path / "rules.parquet")
    found = prepare_subscriptions(spark, [str(path)], SCHEMA, str(tmp_path / "out"), owner_from_id=True)
    states = {row["owner"]: row["enabled"] for row in rows_of(found.subscriptions)}
    assert states == {"a": False, "b": True, "rules.parquet:3": True}
    [reject] = rows_of(found.rejects)
    assert (reject["file"], reject["row"], reject["line"]) == (str(path), 4, "n = 5")
    assert reject["code"] == "bad_expression"


@pytest.mark.parametrize("name", ["rules.parquet", "rules.yaml"])
def test_date_format_applies_to_the_bounds_of_tables_and_documents(
    spark: SparkSession, tmp_path: Path, name: str
) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    pq.write_table(
        pa.table({"id": ["a"], "expr": ["n = 5"], "valid_until": ["05.03.2031"]}), tmp_path / "rules.parquet"
    )
    (tmp_path / "rules.yaml").write_text("- {id: a, expr: n = 5, valid_until: 05.03.2031}\n")
    found = prepare_subscriptions(
        spark, [str(tmp_path / name)], SCHEMA, str(tmp_path / "out"), date_format="%d.%m.%Y"
    )
    [row] = rows_of(found.subscriptions)
    assert row["valid_until"] == datetime(2031, 3, 5, tzinfo=UTC).timestamp() * 10**6


def test_only_duplicate_and_bad_subscription_lines_are_dropped(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    raw = tmp_path / "raw"
    raw.mkdir()
    (raw / "a.ndjson").write_text(
        '{"id": "x", "expr": "n = 1"}\nn = \n{"id": "y", "expr": "n = 2"}\n\nn = 3\n'
    )
    (raw / "b.ndjson").write_text('{"id": "x", "expr": "n = 4", "owner": "ann"}\n')
    (raw / "c.ndjson.gz").write_bytes(b"no archive")
    for replace, kept, place in ((False, "n = 1", ("b.ndjson", 1)), (True, "n = 4", ("a.ndjson", 1))):
        found = prepare_subscriptions(
            spark, [str(raw)], SCHEMA, str(tmp_path / "out"), replace=replace, overwrite=replace
        )
        assert (found.files, found.read, found.written, found.rejected) == (2, 5, 3, 2)
        assert found.codes == {"bad_text": 1, "duplicate_id": 1, "unreadable": 1}
        rows = {row["id"]: row for row in rows_of(found.subscriptions)}
        assert set(rows) == {"x", "y", "a.ndjson:5"}
        value = int(kept[-1])
        assert json.loads(rows["x"]["expr"]) == {"attr": "n", "op": "=", "value": value}
        reported = {row["code"]: (Path(row["file"]).name, row["row"]) for row in rows_of(found.rejects)}
        assert reported == {
            "bad_text": ("a.ndjson", 2),
            "duplicate_id": place,
            "unreadable": ("c.ndjson.gz", None),
        }


def test_commands_report_rejects_with_reasons(spark: SparkSession, tmp_path: Path) -> None:
    from click.testing import CliRunner

    from pubsub_cluster.cli.main import cli

    schema = tmp_path / "schema.json"
    schema.write_text(json.dumps(SCHEMA.to_json()))
    raw = tmp_path / "raw.csv"
    raw.write_text("number,name,more\n1,a,x\nNA,b,y\nmany,c,z\n")
    command = ["pipeline", "prepare", "events", str(raw), "--schema", str(schema), "--map", "number=n"]
    command += ["--missing", "NA", "--output", str(tmp_path / "out")]
    output = CliRunner().invoke(cli, command)
    assert output.exit_code == 1, output.output
    assert "3 rows of 1 file: 2 events, 1 rejected" in output.stdout
    assert "1  attribute 'n' has domain integer and takes a 64-bit integer" in output.stdout
    assert "Ignored undeclared columns: more" in output.stderr
    again = CliRunner().invoke(cli, [*command, "--json"])
    assert again.exit_code == 1
    assert json.loads(again.stdout)["error"]["condition"] == "the output exists"
    (tmp_path / "subs.ndjson").write_text("n = 1\nn = 'x'\n")
    command = ["pipeline", "prepare", "subscriptions", str(tmp_path / "subs.ndjson"), "--schema", str(schema)]
    made = CliRunner().invoke(cli, [*command, "--output", str(tmp_path / "out"), "--overwrite", "--json"])
    assert made.exit_code == 1, made.output
    body = json.loads(made.stdout)
    assert (body["read"], body["written"], body["codes"]) == (2, 1, {"bad_domain": 1})


def test_an_invalid_value_rejects_every_flight_that_is_joined_with_it(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from pubsub_cluster.demo.flights_job import prepare_flights
    from tests.pipeline.flight_extract import write_extract

    folder = write_extract(tmp_path / "extract")
    airports, flights = folder / "airports.csv", folder / "flights.csv"
    airports.write_text(re.sub(r"(?m)^(IAH,[^,]*),[^,]*", r"\1,north", airports.read_text()))
    header, *rows = (line.split(",") for line in flights.read_text().splitlines())
    to_houston = [number for number, row in enumerate(rows, 1) if row[header.index("dest")] == "IAH"]
    rows[to_houston[1] - 1][header.index("distance")] = "far"
    flights.write_text("".join(",".join(row) + "\n" for row in (header, *rows)))
    monkeypatch.setattr("pubsub_cluster.demo.flights_job.is_local", lambda _: False)
    found = prepare_flights(spark, str(tmp_path / "out"), folder=folder)
    # Executors on other hosts read copies in the output, which are removed afterwards.
    assert all(row["file"].startswith(str(tmp_path / "out")) for row in rows_of(found.rejects))
    assert sorted(path.name for path in (tmp_path / "out").iterdir()) == ["events", "rejects"]
    assert (found.rows, found.rejected) == (len(rows), len(to_houston))
    assert len(rows_of(found.events)) == len(rows) - len(to_houston)
    expected = [("flights.csv", number, "dest_lat", "north") for number in to_houston]
    assert sorted(by_place(found.rejects)) == sorted(
        [*expected, ("flights.csv", to_houston[1], "distance", "far")]
    )
    assert sorted(found.reasons.values()) == [1, len(to_houston)]


def test_raw_flights_are_joined_without_validation(spark: SparkSession) -> None:
    from pubsub_cluster.demo.flight_tables import JOINS
    from pubsub_cluster.demo.flights_job import joined_flights
    from pubsub_cluster.pipeline.io.positions import BLOCK, INDEX

    def row(names: Any) -> Any:
        return spark.sql(f"SELECT {', '.join(f'1 AS {name}' for name in dict.fromkeys(names))}")

    tables = {name: row([*keys.values(), *columns, BLOCK, INDEX]) for _, name, keys, columns in JOINS}
    flights = row(ours for _, _, keys, _ in JOINS for ours in keys)
    added = [prefix + name for prefix, _, _, columns in JOINS for name in columns]
    assert joined_flights(flights, tables).first().asDict() == dict.fromkeys([*flights.columns, *added], 1)


def test_worked_example_equals_the_demo_data(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.cli.demo.prepared import alerts_of_subscriptions
    from pubsub_cluster.cli.pipeline.prepare import write_alerts
    from pubsub_cluster.demo.alerts import draw_alerts
    from pubsub_cluster.demo.dataset import flights_of_events, read_flights
    from pubsub_cluster.demo.flight_tables import flights_schema
    from pubsub_cluster.demo.flights_job import prepare_flights
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions
    from tests.pipeline.flight_extract import write_extract

    folder = write_extract(tmp_path / "extract")
    own = read_flights(folder)
    found = prepare_flights(spark, str(tmp_path / "out"), folder=folder)
    assert (found.rows, found.written, found.rejected) == (len(own), len(own), 0)
    made = flights_of_events(Path(found.events))
    assert [made.event(i) for i in range(len(own))] == [own.event(i) for i in range(len(own))]
    assert (list(made.numbers), list(made.texts)) == (list(own.numbers), list(own.texts))
    assert made.schema() == own.schema() == flights_schema()
    alerts = draw_alerts(own, 50, 3)
    write_alerts(tmp_path / "alerts.ndjson", draw_alerts(made, 50, 3))
    kept = prepare_subscriptions(
        spark, [str(tmp_path / "alerts.ndjson")], flights_schema(), str(tmp_path / "alerts")
    )
    assert alerts_of_subscriptions(Path(kept.subscriptions)) == alerts
