"""Upgrading with pip, and systemd's verdict on the unit."""

import json
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tests.compatibility.record_alerts import WARM, reading
from tests.compatibility.record_queues import stream_command

pytestmark = pytest.mark.external
ROOT = Path(__file__).parents[2]
LAST_RELEASE, LAST_VERSION = "bbba2459", "0.9.0"
# After "name @", an old pip takes only a URL with a host.
URL = ROOT.as_uri().replace("file://", "git+file://localhost", 1)
VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
PROGRAM = """
import importlib.metadata, os, sys, pubsub_cluster
assert pubsub_cluster.__file__.startswith(sys.prefix)
print(importlib.metadata.version("pubsub-cluster"))
cluster = pubsub_cluster.Cluster(sys.argv[1], start_timeout_s=300)
with cluster, cluster.client(timeout_s=300) as client:
    client.queue_resume_all()  # after a start on the backup
    if is_new := not client.queue_list():
        client.queue_put("daily", key="id", digest_s=86_400)
        client.subscribe("price < 10", owner="ann")
        client.publish([{"id": id, "price": 5} for id in ("kept", "cheaper", "sold")])
    else:
        assert client.queue_get("daily")["backlog"] == 3 and not client.queue_receive("daily")
        client.publish([{"id": "cheaper", "price": 4}, {"id": "sold"}, {"id": "new", "price": 1}])
        client.queue_put("daily", key="id", digest_s=0.1)
        print(*sorted("{id}={price}".format(**one.event) for one in client.queue_receive("daily", wait_s=60)))
    with cluster.client(tenant="plant", timeout_s=300) as plant:
        if not plant.queue_list():
            plant.queue_put("alarms", key="room", notify_cleared=True)
            plant.subscribe("celsius > 8", clear_when="celsius < 6", owner="ann")
            readings, expected = [(1, 9), (2, 9)], [(1, "matched"), (2, "matched")]
        else:
            readings, expected = [(1, 7), (1, 10), (2, 5), (3, 9)], [(2, "cleared"), (3, "matched")]
        plant.publish([{"room": room, "celsius": celsius} for room, celsius in readings])
        items = plant.queue_receive("alarms", wait_s=60)
        assert sorted((one.event["room"], one.state) for one in items) == expected, items
        plant.queue_ack("alarms", items)
    with cluster.client(tenant="depot", timeout_s=300) as depot:
        if not depot.queue_list():
            depot.queue_put("held", key="door", order_by="at", hold_s=86_400)
            depot.subscribe("open = true", owner="ann")
            depot.publish([{"door": door, "at": 10, "open": True} for door in (1, 2, 3)])
        else:
            assert not depot.queue_receive("held", wait_s=1)
            depot.publish([{"door": 2, "at": 11, "open": False}, {"door": 3, "at": 9, "open": False}])
            depot.queue_put("held", key="door", order_by="at", hold_s=0.1)
            items = depot.queue_receive("held", wait_s=60)
            assert sorted(one.event["door"] for one in items) == [1, 3], items
    if is_new:
        client.backup(os.path.abspath("backup"), full=True)
"""


def run(*command, folder):
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


@pytest.fixture(autouse=True)
def without_the_checkout(monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)


def pip(folder, *arguments):
    run(folder / "venv/bin/python", "-m", "pip", *arguments, folder=folder)


def install_last_release(folder, extras=""):
    run(sys.executable, "-m", "venv", "venv", folder=folder)
    pip(folder, "install", "--no-compile", f"pubsub-cluster{extras} @ {URL}@{LAST_RELEASE}")


def upgrade(folder, source):
    newer = URL
    if source == "wheel":
        pip(folder, "wheel", "--no-deps", URL)
        [newer] = folder.glob("*.whl")
    pip(folder, "install", "--no-compile", "--upgrade", newer)


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_an_upgrade_with_pip_continues_alarms_timers_and_a_waiting_digest(source, tmp_path):
    python = tmp_path / "venv/bin/python"
    install_last_release(tmp_path)
    assert run(python, "-c", PROGRAM, "data", folder=tmp_path).stdout.split() == [LAST_VERSION]
    upgrade(tmp_path, source)
    for data_dir in "data", "backup":
        printed = run(python, "-c", PROGRAM, data_dir, folder=tmp_path).stdout.split()
        assert printed == [VERSION, "cheaper=4", "kept=5", "new=1"], data_dir


def test_an_upgrade_with_the_wheel_continues_a_keyed_stream(tmp_path):
    def all_messages_after(version, readings):
        command = tmp_path / "venv/bin/pubsub-cluster"
        assert version in run(command, "--version", folder=tmp_path).stdout
        (tmp_path / f"events/{version}.ndjson").write_text("\n".join(map(json.dumps, readings)))
        options = ["--key", "room", "--order-by", "time", "--notify-cleared"]
        run(command, *stream_command(tmp_path, has_rules=True), *options, folder=tmp_path)
        rows = pq.read_table(tmp_path / "output").to_pylist()
        return sorted((int(row["event_id"]), row["state"]) for row in rows if row["outcome"] == "match")

    (tmp_path / "events").mkdir()
    (tmp_path / "rules.ndjson").write_text(json.dumps(WARM))
    install_last_release(tmp_path, "[spark]")
    opened = [(110, "matched"), (210, "matched"), (310, "matched")]
    assert all_messages_after(LAST_VERSION, [reading(room, 10, 9) for room in (1, 2, 3)]) == opened
    upgrade(tmp_path, "wheel")
    still_warm, cooled, late, new = reading(1, 11, 10), reading(2, 11, 5), reading(3, 9, 5), reading(4, 11, 9)
    messages = all_messages_after(VERSION, [still_warm, cooled, late, new])
    assert messages == sorted([*opened, (211, "cleared"), (411, "matched")])


def test_systemd_accepts_the_unit(tmp_path):
    assert shutil.which("systemd-analyze"), "it is not installed: apt-get install systemd"
    units = [*ROOT.glob("deploy/*.service"), *ROOT.glob("deploy/*.timer")]
    for path in units:
        unit = path.read_text().replace("#ExecReload", "ExecReload")
        (tmp_path / path.name).write_text(unit.replace("/opt/alerts/bin/pubsub-cluster", sys.executable))
    assert not run("systemd-analyze", "verify", *(f"./{one.name}" for one in units), folder=tmp_path).stderr
