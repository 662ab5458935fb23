"""A start that is refused converts nothing, and a long one shows that it advances."""

import logging
import os
import shutil
import socket
from contextlib import closing, nullcontext
from io import BytesIO, TextIOWrapper
from types import SimpleNamespace

import orjson
import pytest
from record_release import unpack

from pubsub_cluster import Attribute, Schema
from pubsub_cluster import cluster as starting
from pubsub_cluster.base import progress
from pubsub_cluster.base.errors import StartError
from pubsub_cluster.cli.cluster import start
from pubsub_cluster.coordinator import lifecycle, main
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.server import Coordinator
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.upgrade_trial import keep_trial, try_upgrade
from pubsub_cluster.registry.snapshots import newest_snapshot
from tests.support.kept_catalogue import new_registry

CONVERTED = ["0.1.0", "d284a87", "c594799", "0.2.0", "0.3.0"]  # later ones have today's SQLite formats
REFUSALS = {
    "schema": {"schema": Schema([Attribute("other", "integer")], closed=True)},
    "engine": {"engine": "s-tree"},
    "layout": {"layout": "elsewhere"},
}


def contents(data_dir):
    """A reader leaves SQLite's index and an empty log; the lock holds no data."""
    files = {path: path.read_bytes() for path in data_dir.rglob("*") if path.is_file()}
    ignored = ("-shm", "lock", "cluster.json")
    return {path.name: data for path, data in files.items() if data and not path.name.endswith(ignored)}


@pytest.fixture(params=CONVERTED)
def data_dir(request, tmp_data_dir):
    unpack(request.param, tmp_data_dir)
    (tmp_data_dir / "data").chmod(0o700)
    return tmp_data_dir / "data"


@pytest.mark.long
@pytest.mark.parametrize("with_snapshot", [True, False])
@pytest.mark.parametrize("refusal", REFUSALS)
def test_a_refused_start_changes_no_file(data_dir, refusal, with_snapshot):
    if not with_snapshot:
        shutil.rmtree(data_dir / "snapshots")
    before = contents(data_dir)
    with pytest.raises(StartError):
        Coordinator(ClusterConfig(data_dir, pin=False, **REFUSALS[refusal])).parts.close()
    assert contents(data_dir) == before


def test_a_start_on_a_busy_port_changes_no_file(data_dir, tmp_path):
    before = contents(data_dir)
    with socket.create_server(("127.0.0.1", 0)) as busy, pytest.raises(StartError, match="bound"):
        listen = f"tcp://127.0.0.1:{busy.getsockname()[1]}"
        Coordinator(
            ClusterConfig(data_dir, pin=False, listen=listen, site_credentials=str(tmp_path / "key"))
        ).parts.close()
    assert contents(data_dir) == before


def test_the_rules_of_the_trial_are_not_compiled_again(data_dir):
    shutil.rmtree(data_dir / "snapshots")
    with closing(Resources(ClusterConfig(data_dir))) as resources:
        tried = try_upgrade(resources)
    with closing(ChangeLog(data_dir, "full")) as store:
        keep_trial(tried, data_dir, store)
        with newest_snapshot(data_dir, store.lineage, store.stored_schema(), store.end.version) as found:
            assert found.facts.version == store.end.version
            live = {one.subscription_id: one for one in store.replay()}.values()
            kept = sorted((one.handle, one.version) for one in live if one.expression)
            assert list(zip(found.catalogue.columns["handle"], found.row_version, strict=True)) == kept


def test_a_replay_shows_progress_to_whoever_started_the_coordinator(monkeypatch, caplog, tmp_path):
    changes = [new_registry().stage_subscribe({"id": "it", "expr": "a = 1"})[0]]

    def run(config, on_ready, parent):
        new_registry().replay(lambda: changes)
        on_ready({"pid": 7})
        progress.show_life()  # as after a restore: the pipe is closed
        return 0

    monkeypatch.setattr(progress, "SIGN_S", 0)
    monkeypatch.setattr(progress, "LINE_S", 0)
    monkeypatch.setattr(lifecycle, "run_coordinator", run)
    monkeypatch.setattr(main, "configure_logging", lambda name: None)
    monkeypatch.setattr(main, "lasting_imports", nullcontext)
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(orjson.dumps(ClusterConfig(tmp_path).to_json()))))
    read_fd, write_fd = os.pipe()
    with os.fdopen(read_fd, "rb") as pipe, caplog.at_level(logging.INFO, progress.log.name):
        assert main.main(["--ready-fd", str(write_fd)]) == 0
        assert pipe.read() == b'  {"ready":{"pid":7}}\n'
    assert "progress: compiling the stored rules: 1 of 1" in caplog.messages


@pytest.mark.parametrize("signs", [0, 10])
@pytest.mark.parametrize("waiter", ["Cluster", "start --detach"])
def test_a_start_times_out_only_without_signs_of_life(waiter, signs, monkeypatch, tmp_path):
    """On a simulated clock, the start takes eleven times half of the timeout."""
    read_fd, write_fd = os.pipe()
    timeout_s, clock = start.READY_WAIT_S_MAX, SimpleNamespace(now_s=0.0)
    due = {(1 + at) * timeout_s / 2: b" " for at in range(signs)} | {5.5 * timeout_s: b'{"ready":{}}\n'}

    def select(readers, writers, failed, wait_s):
        clock.now_s = min(clock.now_s + wait_s, *due)
        is_due = clock.now_s in due and os.write(write_fd, due.pop(clock.now_s))
        return readers if is_due else [], [], []

    for module in starting, start:
        monkeypatch.setattr(module, "select", SimpleNamespace(select=select))
    monkeypatch.setattr(start, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    (log := tmp_path / "log").touch()
    with os.fdopen(read_fd, "rb") as pipe, os.fdopen(write_fd, "wb"):
        if waiter != "Cluster":
            assert start._await_report(pipe, log) == (b'{"ready":{}}\n' if signs else None)
        else:
            with nullcontext() if signs else pytest.raises(StartError, match="not ready in time"):
                assert starting._read_ready(read_fd, timeout_s) == {}
