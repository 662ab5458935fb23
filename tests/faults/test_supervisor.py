"""``start --supervise`` restarts a killed coordinator automatically."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from pubsub_cluster import Client
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.coordinator.main import CANNOT_START
from pubsub_cluster.coordinator.supervisor import PAUSE_S_MAX, PAUSE_S_MIN, Supervisor, pause_s
from tests.support.clusters import wait_until


def test_restart_delay_grows_up_to_a_limit() -> None:
    pauses = [pause_s(count) for count in (*range(1, 20), 5_000)]
    assert pauses[0] == PAUSE_S_MIN and pauses[-1] == PAUSE_S_MAX
    assert pauses == sorted(pauses)


@pytest.mark.parametrize("statuses", [[0], [CANNOT_START], [1, 0], [-9, CANNOT_START, 0]])
def test_only_a_first_refusal_and_a_stop_are_final(
    monkeypatch: pytest.MonkeyPatch, statuses: list[int]
) -> None:
    supervisor = Supervisor(b"{}", -1)
    left = iter(statuses)
    monkeypatch.setattr(supervisor, "_run_once", lambda *_: next(left))
    monkeypatch.setattr(supervisor, "_wait", lambda seconds: None)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    assert supervisor.run() == statuses[-1]
    assert next(left, None) is None


@pytest.mark.cluster
def test_a_killed_coordinator_is_started_again(tmp_data_dir: Path) -> None:
    arguments = ["start", "--supervise", "--workers", "1", "--data", str(tmp_data_dir)]
    process = subprocess.Popen(
        [sys.executable, "-m", "pubsub_cluster.cli", *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    try:
        assert process.stdout.readline().startswith("READY")
        with Client(tmp_data_dir, timeout_s=90.0) as client:
            client.subscribe("x = 1", id="one")
            first = client.status()["pid"]
            assert first != process.pid
            os.kill(first, signal.SIGKILL)
            assert client.publish([{"x": 1}], ids=True).ids == ["one"]
            assert client.status()["pid"] != first
            client.stop_cluster()
        _, errors = process.communicate(timeout=60.0)
        assert process.returncode == 0, errors
        assert "ended by signal 9" in errors and "restarting it" in errors
    finally:
        process.terminate()
        process.wait(60.0)


@pytest.mark.cluster
def test_ctrl_c_stops_supervisor_and_cluster(tmp_data_dir: Path) -> None:
    arguments = ["start", "--supervise", "--workers", "1", "--data", str(tmp_data_dir)]
    process = subprocess.Popen(
        [sys.executable, "-m", "pubsub_cluster.cli", *arguments], stdout=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    try:
        assert process.stdout.readline().startswith("READY")
        process.send_signal(signal.SIGINT)
        assert process.wait(60.0) == 0
        with pytest.raises(PubSubError), Client(tmp_data_dir, timeout_s=1.0) as client:
            client.ping()
        wait_until(lambda: not list(tmp_data_dir.glob("*.sock")), "the sockets are gone")
    finally:
        process.terminate()
        process.wait(60.0)


def test_a_frozen_coordinator_is_killed(monkeypatch: pytest.MonkeyPatch, caplog) -> None:
    monkeypatch.setattr("pubsub_cluster.coordinator.supervisor.FROZEN_S_MAX", 0.1)
    monkeypatch.setattr("pubsub_cluster.coordinator.supervisor.CHECK_INTERVAL_S", 0.05)
    code = "import os, signal; os.kill(os.getpid(), signal.SIGSTOP)"
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE) as process:
        assert Supervisor(b"{}", -1)._watch(process) == -signal.SIGKILL
    assert "is unresponsive" in caplog.text
