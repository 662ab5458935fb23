"""A stream that a release left in the middle of a micro-batch continues."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner

from pubsub_cluster.cli.main import cli
from tests.compatibility import record_applications as timed
from tests.compatibility.record_alerts import VERSIONS, reading, run_keyed_stream
from tests.compatibility.record_queues import stream_command

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

RELEASES = Path(__file__).parents[1] / "compatibility" / "releases"


def unpack_stream(version: str, name: str, target: Path) -> Path:
    with tarfile.open(RELEASES / f"{version}.tar.gz") as archive:
        archive.extractall(target)
    old = bytes(Path(json.loads((target / "stream.json").read_text())["folder"]).with_name(name))
    folder = target / name
    for path in filter(Path.is_file, list(folder.rglob("*"))):  # a checkpoint has absolute paths
        if path.suffix == ".crc":
            path.unlink()
        elif "alerts-1" in path.parts:  # as in a checkpoint that has moved
            continue
        elif old in (content := path.read_bytes()) and b"\0" not in content:  # a binary file would break
            path.write_bytes(content.replace(old, bytes(folder)))
    return folder


@pytest.mark.parametrize("version", ["c594799", "0.2.0", "0.3.0", *VERSIONS])
def test_released_stream_replays_with_its_rules_and_continues(version, tmp_path, spark: SparkSession):
    folder = unpack_stream(version, "stream", tmp_path)
    recorded = json.loads((tmp_path / "stream.json").read_text())
    (folder / "rules.ndjson").write_text('{"id": "newer", "expr": "price < 10"}')
    (folder / "events" / "second.ndjson").write_text('{"event_id": 2, "price": 2}\n')
    for _ in range(2):  # the first run may end after the replay
        done = CliRunner().invoke(cli, stream_command(folder, recorded["has_rules"]))
        assert done.exit_code == 0, done.output
    rows = spark.read.parquet(str(folder / "output")).where("outcome = 'match'").collect()
    later = "newer" if recorded["has_rules"] else "cheap"
    assert sorted((int(row["event_id"]), row["id"]) for row in rows) == [(1, "cheap"), (2, later)]


@pytest.mark.parametrize(("version", "has_record"), [("0.4.0", False), *[(one, True) for one in VERSIONS]])
def test_released_keyed_stream_continues_its_alarms(version, has_record, tmp_path, spark: SparkSession):
    folder = unpack_stream(version, "keyed-stream", tmp_path)
    if not has_record:  # it is then unknown whether the rules came from a cluster
        max(folder.glob("checkpoint/*/batch-*.json")).unlink()
    late, duplicate, clearing = reading(1, 5, 0), reading(1, 11, 10), reading(2, 11, 5)
    run_keyed_stream(folder, "third", [late, duplicate, clearing])
    rows = spark.read.parquet(str(folder / "output")).where("outcome = 'match'").collect()
    expected = [(110, "matched"), (210, "matched"), (211, "cleared")]
    assert sorted((int(row["event_id"]), row["state"]) for row in rows) == expected


@pytest.mark.parametrize("version", timed.VERSIONS)
def test_released_stream_continues_its_holds_and_cooldowns(version, tmp_path, spark: SparkSession):
    folder = unpack_stream(version, "timed-stream", tmp_path)
    run_keyed_stream(folder, "second", timed.LATER_READINGS, *timed.STREAM_OPTIONS)
    rows = spark.read.parquet(str(folder / "output")).where("outcome = 'match'").collect()
    found = sorted((int(row["event_id"]), row["state"]) for row in rows)
    assert found == sorted(timed.MESSAGES + timed.LATER_MESSAGES)
