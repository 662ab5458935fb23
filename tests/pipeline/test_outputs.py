"""No job writes over its inputs, or over anything but an earlier result."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.outputs import check_output
from pubsub_cluster.pipeline.streaming.ownership import check_stream_outputs, claim

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

OVERLAP, FOREIGN = "links to an input", "not part of an earlier result"
PART = "part-00000-1f2e-c000.snappy.parquet"
MATCH = "match lake/events --layout layout --output"
STREAM = "stream lake/events --layout layout --checkpoint checkpoint --output"
GROUPS = "groups --events lake/events --layout layout --attributes a --output"
PREPARE = "prepare events lake/events --schema conf/schema.json --overwrite --output"
COMMANDS = [
    MATCH,
    STREAM,
    GROUPS,
    PREPARE,
    "stream lake/events --layout layout --output out --checkpoint",
    "statistics lake/events --output",
    "build lake/events --output",
    "build rules.txt --events lake/events --output",
    "build rules.txt --statistics lake/events --output",
    "prepare subscriptions lake/events/*.parquet --overwrite --output",
]


def create(*names: str) -> None:
    for path in map(Path, names):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("{}")


@pytest.fixture(autouse=True)
def lake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    create("lake/events/a.parquet", "layout/current.json", "conf/schema.json")
    Path("link").symlink_to("lake/events")


def refusal(command: str) -> str:
    """Return the error of a command that must change nothing."""

    def contents() -> dict[Path, bytes | None]:
        return {path: path.read_bytes() if path.is_file() else None for path in Path().rglob("*")}

    before = contents()
    done = CliRunner().invoke(pipeline, command.split())
    assert isinstance(done.exception, CallerError), done.output
    assert contents() == before
    return str(done.exception)


@pytest.mark.parametrize("command", COMMANDS)
def test_an_output_over_an_input_is_refused(command: str) -> None:
    for output in ("lake", "lake/events/", ".", "link", "link/..", "lake/none/.."):
        assert OVERLAP in refusal(f"{command} {output}")


def test_layouts_and_schemas_are_inputs() -> None:
    for command in (f"{MATCH} layout", f"{STREAM} layout", f"{GROUPS} layout", f"{PREPARE} conf"):
        assert OVERLAP in refusal(command)


@pytest.mark.parametrize(
    ("command", "file"),
    [
        (MATCH, ""),
        (MATCH, "notes.txt"),
        (MATCH, PART),
        (MATCH, "outcome=match/mine.parquet"),
        (PREPARE, f"events/{PART}"),
        (PREPARE, "rejects/notes.txt"),
        (GROUPS, f"members/{PART}"),
        (GROUPS, "groups.json"),
        ("prepare flights --alerts 1 --output", "alerts/alerts.ndjson"),
        ("statistics lake --output", "statistics.packed"),
        ("build lake --output", "current.json"),
        ("build lake --output", "generation-1/notes.txt"),
    ],
)
def test_other_files_are_not_replaced(command: str, file: str) -> None:
    create(f"out/{file}")
    assert FOREIGN in refusal(f"{command} out")


def test_earlier_result_is_replaceable_unless_it_contains_a_link() -> None:
    create("out/_SUCCESS", "out/._SUCCESS.crc", f"out/outcome=match/.{PART}.crc", "out/_temporary/0/x")
    check_output("out", output_kinds.MATCHES, ["out-of-town", "lake"])
    Path("out/outcome=reject").symlink_to("../lake/events")
    assert FOREIGN in refusal(f"{MATCH} out")


@pytest.mark.parametrize("staging", ["_temporary", "__magic", "__magic_job-1f2e"])
@pytest.mark.parametrize(
    ("kind", "table"),
    [
        ("MATCHES", "."),
        ("MATCHES", "outcome=match"),
        ("EVENTS", "events"),
        ("EVENTS", "rejects"),
        ("SUBSCRIPTIONS", "subscriptions"),
        ("ALERTS", "subscriptions"),
        ("GROUPS", "members"),
    ],
)
def test_what_a_killed_job_has_staged_is_replaceable(kind: str, table: str, staging: str) -> None:
    create(f"out/{table}/{staging}/job-1f2e/00/tasks/attempt_1/__base/{PART}.pending")
    check_output("out", getattr(output_kinds, kind), [])
    create(f"out/{table}/{staging}.txt")
    with pytest.raises(CallerError, match=FOREIGN):
        check_output("out", getattr(output_kinds, kind), [])


@pytest.mark.parametrize("prepared", ["events", "subscriptions"])
def test_rejects_mark_only_their_own_table_as_replaceable(prepared: str) -> None:
    from pubsub_cluster.pipeline.prepare import subscriptions, tables

    own, other, columns = output_kinds.SUBSCRIPTIONS, output_kinds.EVENTS, list(subscriptions.REJECTS)
    if prepared == "events":
        own, other, columns = other, own, [column.split()[0] for column in tables.REJECTS.split(",")]
    create(*(f"out/{entry}/{PART}" for entry in ("events", "subscriptions", "rejects")))
    with pytest.raises(CallerError, match=FOREIGN):  # the rejects are unreadable
        check_output("out", own, [])
    pq.write_table(pa.table({name: [""] for name in columns}), f"out/rejects/{PART}")
    check_output("out", own, [])
    with pytest.raises(CallerError, match=FOREIGN):
        check_output("out", other, [])


def test_overlapping_uris_are_refused(tmp_path: Path) -> None:
    check_output("s3a://bucket/lake", output_kinds.MATCHES, ["s3a://bucket/lake2", "s3a://other/lake"])
    for output, source in [
        ("s3a://bucket/lake/", "s3://bucket/lake/events"),
        (f"file://{tmp_path}/lake", "link"),
        ("lake", f"file:{tmp_path}/lake/events"),
    ]:
        with pytest.raises(CallerError, match=OVERLAP):
            check_output(output, output_kinds.MATCHES, [source])
    assert OVERLAP in refusal("build viewfs://store/lake/rules --output viewfs://store/lake")


def test_stream_refuses_a_foreign_output() -> None:
    assert "inside one of its inputs" in refusal(f"{STREAM} link/out")
    create(f"out/batch_id=0/outcome=match/{PART}", "out/_checkpoint/offsets/0")
    check_stream_outputs("out", "out/_checkpoint", ["lake"])
    assert "another checkpoint" in refusal(f"{STREAM} out")
    create("checkpoint/offsets/7")  # another query that is further on
    for checkpoint in ("out/_checkpoint", "checkpoint"):
        Path(checkpoint, "metadata").write_text(f'{{"id": "{checkpoint}"}}')
    claim(Path("out"), Path("out/_checkpoint"))
    check_stream_outputs("out", "out/_checkpoint", ["lake"])
    assert "another checkpoint" in refusal(f"{STREAM} out")


def test_python_functions_refuse_an_output_over_their_input(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.batch import match_events, match_files
    from pubsub_cluster.pipeline.prepare.events import prepare_events
    from pubsub_cluster.pipeline.results import write_result
    from pubsub_cluster.pipeline.stream import arriving_files, match_stream
    from tests.pipeline.folders import write_folder

    write_folder(tmp_path / "layout", [{"id": "one", "expr": "a = 1"}])
    events = str(tmp_path / "my out" / "outcome=match")  # looks like an earlier result
    spark.sql("select 1L as event_id, 1L as a").write.parquet(events)
    for result in (
        match_files(spark, [events], "layout"),
        match_events(spark.read.parquet(events), "layout"),
    ):
        for output in ("my out", "layout"):
            with pytest.raises(CallerError, match=OVERLAP):
                write_result(result, output)
    with pytest.raises(CallerError, match=OVERLAP):
        prepare_events(spark, ["la*/events"], EMPTY_SCHEMA, "lake", overwrite=True)
    arriving, options = arriving_files(spark, events)
    with pytest.raises(CallerError, match=OVERLAP):
        match_stream(arriving, "layout", "my out", "checkpoint", **options)


def test_output_can_be_on_another_file_system(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.results import write_result

    spark.conf.set("fs.viewfs.mounttable.outputs.link./mount", tmp_path.as_uri())
    result = spark.sql("select 1L as event_id, 1L as handle, string(null) as reject")
    for _ in range(2):
        assert write_result(result, "viewfs://outputs/mount/my out")["matches"] == 1
    create("hidden/_delta_log/0.json")
    for name in ("lake", "hidden", "conf/schema.json"):
        with pytest.raises(CallerError, match=FOREIGN):
            write_result(result, f"viewfs://outputs/mount/{name}")
    assert FOREIGN in refusal("build conf/schema.json --output viewfs://outputs/mount/layout")
    with pytest.raises(CallerError, match="cannot hold a URI"):
        write_result(result, Path("viewfs://outputs/mount/new"))
    assert Path("lake/events/a.parquet").exists()
