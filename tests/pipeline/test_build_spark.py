"""Layout folders built by Spark have the same catalogue and answers for any partitioning."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.storage.layout_folder import LayoutGeneration, map_changes, map_part, open_folder
from tests.support.build_inputs import changes_in, expression, subscriptions
from tests.support.layout_answers import answers

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

ROWS = 60
EVENTS = [{"a": (n % 7,), "b": (n,)} for n in range(20)]


def found_in(made: LayoutGeneration) -> list[list[int]]:
    """Return the handles that all parts give for each event."""
    found: list[list[int]] = [[] for _ in EVENTS]
    for path in made.paths:
        for mine, more in zip(found, answers(map_part(path), EVENTS, EMPTY_SCHEMA), strict=True):
            mine += more
    return [sorted(handles) for handles in found]


def test_layout_does_not_depend_on_row_partitioning(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.building.job import build

    numbers = list(range(ROWS))
    events = spark.createDataFrame(
        [(n % 7, n, f"e{n}") for n in range(100)], "a long, b long, event_id string"
    )
    one = build(subscriptions(spark, numbers, bad=3).coalesce(1), tmp_path / "one", events=events)
    three = build(subscriptions(spark, numbers[::-1]).repartition(3), tmp_path / "three", parts=3)
    assert (len(one.parts), len(three.parts)) == (1, 3)
    assert one.subscriptions == three.subscriptions == ROWS
    assert one.facts["refused"] == {"bad_text": 3} and three.facts["refused"] == {}
    assert (one.facts["sampled_events"], three.facts["sampled_events"]) == (100, 0)
    expected = [
        [n + 1 for n in numbers if holds(parse_text(expression(n)), event, EMPTY_SCHEMA)] for event in EVENTS
    ]
    assert found_in(one) == found_in(three) == expected
    assert open_folder(tmp_path / "three") == three
    for made in (one, three):
        assert [(c.version, c.handle, c.subscription_id) for c in changes_in(made)] == [
            (n + 1, n + 1, f"s{n:03d}") for n in numbers
        ]
    refused = spark.read.parquet(str(one.folder / "refused")).collect()
    assert sorted((row["id"], row["code"]) for row in refused) == [
        (f"s{n}", "bad_text") for n in range(900, 903)
    ]
    assert sorted(path.name for path in one.folder.iterdir()) == sorted(
        ["manifest.json", "refused", *(part.file for part in one.parts), *(part.file for part in one.changes)]
    )


def test_failed_build_leaves_no_output(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from pubsub_cluster.pipeline.building import job as module

    with pytest.raises(CallerError, match="has no column"):
        module.build(spark.range(3), tmp_path)
    (tmp_path / "file").touch()
    with pytest.raises(StoreError, match="cannot be written"):
        module.build(subscriptions(spark, [1]), tmp_path / "file")
    monkeypatch.setattr(module, "WORK_DIR", "work/of/nobody")
    with pytest.raises(OSError):
        module.build(subscriptions(spark, [1]), tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_truncated_file_is_named_and_nothing_is_built(spark: SparkSession, tmp_path: Path) -> None:
    """Spark finds a damaged footer when it opens the file, and a damaged page in a task."""
    path, table = tmp_path / "torn.parquet", pa.table({"id": ["a" * 99], "expr": ["x = 1"]})
    pq.write_table(table, path)
    whole = path.read_bytes()
    for torn in (whole[:-9], whole[:4] + bytes(60) + whole[64:]):
        path.write_bytes(torn)
        arguments = ["build", str(path), "--output", str(tmp_path / "layout")]
        failed = CliRunner().invoke(pipeline, arguments).exception
        assert isinstance(failed, CallerError) and str(path) in str(failed.seen), failed
        assert "pipeline prepare" in failed.remedy
    assert not list((tmp_path / "layout").glob("*"))


def test_tasks_that_die_or_meet_io_errors_are_retried(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from pubsub_cluster.pipeline.building import job as module
    from pubsub_cluster.pipeline.building import parts

    def failing_once(stage: str, *args: Any, **options: Any) -> Iterator[dict[str, Any]]:
        for report in getattr(parts, stage)(*args, **options):  # in a worker, so not patched
            if not (tmp_path / f"killed-{stage}").exists():
                (tmp_path / f"killed-{stage}").touch()
                if stage == "part_task":
                    os.kill(os.getpid(), signal.SIGKILL)
                raise TimeoutError
            yield report

    for stage in ("write_fragments", "part_task"):
        monkeypatch.setattr(module, stage, partial(failing_once, stage))
    made = module.build(subscriptions(spark, list(range(9)), bad=2), tmp_path / "layout")
    assert len(list(tmp_path.glob("killed-*"))) == 2
    assert found_in(made) == [
        [k + 1 for k in range(9) if k % 7 == n % 7 and n > k % 11] for n in range(len(EVENTS))
    ]
    assert [change.subscription_id for change in changes_in(made)] == [f"s{n:03d}" for n in range(9)]
    names = ["manifest.json", "refused", *(one.file for one in (*made.parts, *made.changes))]
    assert sorted(path.name for path in made.folder.iterdir()) == sorted(names)
    assert sum(one.num_rows for one in [pq.read_table(made.folder / "refused")]) == 2


def test_explicit_handles_are_kept(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.building.job import build

    rows = [("a", "x = 1", 9), ("b", "x = 1", 4), ("c", "x = 1", 9)]
    made = build(spark.createDataFrame(rows, "id string, expr string, handle long"), tmp_path)
    assert made.facts["refused"] == {"bad_expression": 1} and made.facts["next_handle"] == 10
    assert map_part(made.paths[0]).catalogue.columns.handle.tolist() == [4, 9]


def test_paused_subscriptions_are_stored_and_match_nothing(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.building.job import build

    rows = [
        (name, "b = 0", flag) for name, flag in zip("abcd", ("false", "true", None, "flase"), strict=True)
    ]
    made = build(spark.createDataFrame(rows, "id string, expr string, enabled string"), tmp_path)
    assert made.facts["refused"] == {"bad_expression": 1} and found_in(made)[0] == [2, 3]
    assert [change.enabled for change in changes_in(made)] == [False, True, True]


def test_build_accepts_the_same_lines_as_load() -> None:
    from pubsub_cluster.pipeline.reading.frames import rows_of_lines
    from pubsub_cluster.pipeline.reading.kinds import is_line_file
    from pubsub_cluster.pipeline.reading.rows import row_of_line

    assert row_of_line(
        b'{"id": "x", "expr": {"attr": "a", "op": "=", "value": 1}, "metadata": {"n": 1}}'
    ) == {
        "id": "x",
        "owner": None,
        "expr": '{"attr":"a","op":"=","value":1}',
        "valid_from": None,
        "valid_until": None,
        "metadata": '{"n":1}',
        "enabled": True,
        "clear_when": None,
        "queue": None,
        "file": None,
    }
    named = [row_of_line(b"a = 1")["id"], row_of_line(b" a = 1\n")["id"], row_of_line(b"a = 2")["id"]]
    assert named[0] == named[1] != named[2] and row_of_line(b"a = 1")["expr"] == '"a = 1"'
    for line in (b"[1]", b'{"expr": 1, "id": []}', b'{"expr": "a", "valid_from": true}', b"\xff", b'{"x'):
        row = row_of_line(line, "f")
        assert row["code"] and row["error"] and row["file"] == "f" and "id" not in row
    batch = pa.record_batch({"line": [b"a = 1", b" ", b"["], "file": ["f", "f", "f"]})
    assert rows_of_lines(batch)["code"].to_pylist() == [None, "bad_expression"]
    assert is_line_file("x.ndjson") and is_line_file("s3://b/x.json.gz") and not is_line_file("x/y.parquet")


def test_the_command_builds_from_lines_and_tables(spark: SparkSession, tmp_path: Path) -> None:
    lines = tmp_path / "some.ndjson"
    lines.write_text('{"id": "one", "expr": "a = 1"}\na = \n\n{"id": "two", "expr": "a = 2"}\n')
    pq.write_table(pa.table({"id": ["three"], "expr": ["a = 3"], "owner": ["me"]}), tmp_path / "more.parquet")
    arguments = ["pipeline", "build", str(lines), str(tmp_path / "more.parquet"), "--owner", "ann"]
    arguments += ["--output", str(tmp_path / "layout"), "--json"]
    done = CliRunner().invoke(pipeline, arguments[1:])
    assert done.exit_code == 1, done.output
    reported = json.loads(done.stdout)
    assert (reported["subscriptions"], reported["refused"], reported["generation"]) == (3, {"bad_text": 1}, 1)
    made = open_folder(tmp_path / "layout")
    changes = [
        c for one in made.changes for _, group in map_changes(made.folder / one.file).groups for c in group
    ]
    assert [(c.subscription_id, c.owner) for c in changes] == [
        ("one", "ann"),
        ("three", "me"),
        ("two", "ann"),
    ]
    (refused,) = pq.read_table(made.folder / "refused").to_pylist()
    assert refused["expr"] == '"a ="' and refused["file"].endswith("some.ndjson")
    missing = CliRunner().invoke(
        pipeline, ["build", str(tmp_path / "none.parquet"), "--output", str(tmp_path)]
    )
    assert isinstance(missing.exception, CallerError)
    lines.rename(tmp_path / "some.lines")
    taken = CliRunner().invoke(
        pipeline, ["build", str(tmp_path / "some.lines"), "--output", str(tmp_path / "other")]
    )
    assert taken.exit_code == 1 and open_folder(tmp_path / "other").subscriptions == 2  # as `load` reads it


def test_dialects_are_read_from_exports_lines_and_tables(spark: SparkSession, tmp_path: Path) -> None:
    rules = [
        {"Name": state, "State": state, "EventPattern": '{"b": [0]}'} for state in ("ENABLED", "DISABLED")
    ]
    (tmp_path / "rules.json").write_text(json.dumps({"Rules": rules}, indent=4))
    rule = {
        "Type": "AWS::Events::Rule",
        "Properties": {"EventPattern": {"b": [{"numeric": ["=", {"Ref": "N"}]}]}},
    }
    for name in ("yaml", "json"):
        (tmp_path / f"template.{name}").write_text(json.dumps({"Resources": {name: rule}}))
    (tmp_path / "selectors.txt").write_text("-- a comment\nb = 0x1\n")
    table = {"id": ["x", "y"], "expr": ["b = 2L", '{"b": [3]}'], "dialect": [None, "sns"]}
    pq.write_table(pa.table(table), tmp_path / "table.parquet")
    arguments = [*map(str, tmp_path.iterdir()), "--dialect", "sql", "--output", str(tmp_path / "layout")]
    values = ["--parameter", "N=5", "--parameter", "Other=1"]
    result = CliRunner().invoke(pipeline, ["build", *arguments, *values], catch_exceptions=False)
    assert result.exit_code == 0 and result.stderr.count("uses it") == 1, result.stderr
    assert list(map(len, found_in(open_folder(tmp_path / "layout"))))[:6] == [1, 1, 1, 1, 0, 2]
    arguments = [*map(str, tmp_path.glob("template.*")), "--output", str(tmp_path / "prepared"), *values]
    result = CliRunner().invoke(pipeline, ["prepare", "subscriptions", *arguments], catch_exceptions=False)
    assert result.exit_code == 0 and result.stderr.count("uses it") == 1, result.stderr


def test_prepare_keeps_filters_as_written(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    pq.write_table(pa.table({"expr": ["[a]  <> 1"], "dialect": ["sql"]}), path := tmp_path / "rules.parquet")
    made = prepare_subscriptions(spark, [str(path)], EMPTY_SCHEMA, str(tmp_path / "out"))
    (stored,) = pq.read_table(made.subscriptions)["expr"].to_pylist()
    assert json.loads(stored) == {"dialect": "sql", "filter": "[a]  <> 1"}
