"""What a release stored opens whole."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from record_release import ANSWERS, EVENTS, LATER_RULES, RELEASES, TENANT, answers, catalogue, unpack

from pubsub_cluster import Client, Cluster, Engine, LimitError
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.outputs import check_output

VERSIONS = sorted(path.name.removesuffix(".tar.gz") for path in RELEASES.glob("*.tar.gz"))
every_release = pytest.mark.parametrize("version", VERSIONS)
later_releases = pytest.mark.parametrize("version", [one for one in VERSIONS if one != "0.1.0"])


@pytest.fixture
def stored(version: str, tmp_data_dir: Path) -> Path:
    unpack(version, tmp_data_dir)
    (tmp_data_dir / "data").chmod(0o700)
    return tmp_data_dir


def assert_whole(client: Client, stored: Path, name: str) -> None:
    assert catalogue(client) == json.loads((stored / "catalogues.json").read_text())[name]
    assert answers(client, EVENTS) == ANSWERS


def assert_later_rules(client: Client | Engine, expected: dict[str, Any]) -> None:
    assert catalogue(client) == expected["catalogue"]
    assert answers(client, expected["events"]) == expected["answers"]


@pytest.mark.cluster
@pytest.mark.parametrize("with_snapshot", [True, False])
@every_release
def test_released_data_directory_opens(stored: Path, with_snapshot: bool) -> None:
    if not with_snapshot:
        shutil.rmtree(stored / "data" / "snapshots")
    with Cluster(stored / "data", pin=False) as cluster, cluster.client() as client:
        with client.listen("ann", durable="mailer", timeout_s=30) as inbox:
            assert next(iter(inbox)).event == EVENTS[0]
        assert_whole(client, stored, "data")


@pytest.mark.cluster
@every_release
def test_released_layout_statistics_and_backup_open(stored: Path) -> None:
    with Cluster(stored / "new", layout=stored / "layout", pin=False) as cluster, cluster.client() as client:
        assert_whole(client, stored, "layout")
        client.tune_import_statistics(stored / "statistics")
        assert client.tune_show()["statistics"] is not None
        client.restore(stored / "backup")
        assert_whole(client, stored, "data")


@pytest.mark.long
@pytest.mark.parametrize("name", ["layout", "statistics", "matches"])
@every_release
def test_released_outputs_are_recognised_as_earlier_results(stored: Path, name: str) -> None:
    assert any((stored / name).iterdir())
    check_output(stored / name, getattr(output_kinds, name.upper()), [])


@later_releases
def test_saved_engine_loads_with_its_rules_and_limits(stored: Path) -> None:
    engine = Engine.load(stored / "engine")
    assert_later_rules(engine, json.loads((stored / "expected.json").read_text())["engine"])
    with pytest.raises(LimitError):
        engine.subscribe("TRUE", metadata={"text": "x" * 100})


@pytest.mark.cluster
@later_releases
def test_killed_cluster_restarts_with_settings_accounts_tenants_and_outbox(stored: Path) -> None:
    expected = json.loads((stored / "expected.json").read_text())["service"]
    data_dir = stored / "service"
    data_dir.chmod(0o700)
    assert (data_dir / "cluster.json").exists()
    [poison_file] = (data_dir / "poison").iterdir()
    poison = poison_file.read_bytes()
    with Cluster(data_dir, pin=False) as cluster, cluster.client() as owner:
        tuning = owner.tune_show()
        assert tuning["settings"]["multicast_groups"] == 7 and tuning["statistics"] is not None
        assert owner.quota(TENANT)["quotas"]["subscriptions"] == 50
        assert [one.id for one in owner.subscriptions()] == ["default tenant"]
        assert owner.verify()["differences"] == 0
        with cluster.client(token=expected["credentials"]["token"]) as client:
            with client.listen("words", durable="mailer", timeout_s=30) as inbox:
                assert next(iter(inbox)).event == LATER_RULES["words"][2]
            assert_later_rules(client, expected)
    assert poison_file.read_bytes() == poison


@pytest.mark.slow
@pytest.mark.cluster
def test_today_can_be_recorded_as_a_release(tmp_path: Path) -> None:
    script = (
        f"import pathlib, record_release as r; r.RELEASES = pathlib.Path({str(tmp_path)!r}); r.record('next')"
    )
    paths = {"PYTHONPATH": os.pathsep.join(map(str, [RELEASES.parent, RELEASES.parents[2]]))}
    subprocess.run([sys.executable, "-c", script], env=os.environ | paths, check=True)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["next.tar.gz"]
