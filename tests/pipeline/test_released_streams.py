"""A stream that a release left in the middle of a micro-batch continues."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner

from pubsub_cluster.cli.main import cli
from tests.compatibility.record_queues import stream_command

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

RELEASES = Path(__file__).parents[1] / "compatibility" / "releases"


@pytest.mark.parametrize("version", ["c594799", "0.2.0", "0.3.0"])
def test_released_stream_replays_with_its_rules_and_continues(version, tmp_path, spark: SparkSession):
    with tarfile.open(RELEASES / f"{version}.tar.gz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        archive.extractall(tmp_path)
    recorded, folder = json.loads((tmp_path / "stream.json").read_text()), tmp_path / "stream"
    for path in filter(Path.is_file, list(folder.rglob("*"))):  # a checkpoint has absolute paths
        if path.suffix == ".crc":
            path.unlink()
        elif (old := recorded["folder"].encode()) in (content := path.read_bytes()):
            path.write_bytes(content.replace(old, bytes(folder)))
    (folder / "rules.ndjson").write_text('{"id": "newer", "expr": "price < 10"}')
    (folder / "events" / "second.ndjson").write_text('{"event_id": 2, "price": 2}\n')
    for _ in range(2):  # the first run may end after the replay
        done = CliRunner().invoke(cli, stream_command(folder, recorded["has_rules"]))
        assert done.exit_code == 0, done.output
    rows = spark.read.parquet(str(folder / "output")).collect()
    later = "newer" if recorded["has_rules"] else "cheap"
    assert sorted((int(row["event_id"]), row["id"]) for row in rows) == [(1, "cheap"), (2, later)]
