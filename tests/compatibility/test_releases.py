"""Programs written for a release keep working, and what it stored opens whole."""

from __future__ import annotations

import json
import shutil
import tarfile
from pathlib import Path

import public_api
import pytest
from record_release import ANSWERS, EVENTS, RELEASES, catalogue

from pubsub_cluster import Client, Cluster
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.outputs import check_output

pytestmark = pytest.mark.parametrize(
    "version", sorted(path.name.removesuffix(".api.txt") for path in RELEASES.glob("*.api.txt"))
)


@pytest.fixture
def stored(version: str, tmp_data_dir: Path) -> Path:
    with tarfile.open(RELEASES / f"{version}.tar.gz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        archive.extractall(tmp_data_dir)
    (tmp_data_dir / "data").chmod(0o700)
    return tmp_data_dir


def assert_whole(client: Client, stored: Path, name: str) -> None:
    assert catalogue(client) == json.loads((stored / "catalogues.json").read_text())[name]
    matches = client.publish(EVENTS, ids=True)
    assert [sorted(matches.ids_of(index)) for index in range(len(EVENTS))] == ANSWERS


def test_released_api_is_still_available(version: str) -> None:
    pytest.importorskip("pyspark", reason="the extra `spark` is not installed")
    released = set((RELEASES / f"{version}.api.txt").read_text().splitlines())
    current = public_api.describe()
    removed = [line for line in released - current if public_api.REQUIRES not in line]
    newly_required = [line for line in current - released if line.split(public_api.REQUIRES)[0] in released]
    assert not removed and not newly_required


@pytest.mark.cluster
@pytest.mark.parametrize("with_snapshot", [True, False])
def test_released_data_directory_opens(stored: Path, with_snapshot: bool) -> None:
    if not with_snapshot:
        shutil.rmtree(stored / "data" / "snapshots")
    with Cluster(stored / "data", pin=False) as cluster, cluster.client() as client:
        with client.listen("ann", durable="mailer", timeout_s=30) as inbox:
            assert next(iter(inbox)).event == EVENTS[0]
        assert_whole(client, stored, "data")


@pytest.mark.cluster
def test_released_layout_statistics_and_backup_open(stored: Path) -> None:
    with Cluster(stored / "new", layout=stored / "layout", pin=False) as cluster, cluster.client() as client:
        assert_whole(client, stored, "layout")
        client.tune_import_statistics(stored / "statistics")
        assert client.tune_show()["statistics"] is not None
        client.restore(stored / "backup")
        assert_whole(client, stored, "data")


@pytest.mark.parametrize("name", ["layout", "statistics", "matches"])
def test_released_outputs_are_recognised_as_earlier_results(stored: Path, name: str) -> None:
    assert any((stored / name).iterdir())
    check_output(stored / name, getattr(output_kinds, name.upper()), [])
