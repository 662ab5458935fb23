"""What `start` tells systemd and a container's log."""

import json
import os
import signal
import socket
import subprocess
import time
from pathlib import Path

import psutil
import pytest

from pubsub_cluster import Client
from tests.support.certificates import make_certificate
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.services import COMMAND

pytestmark = [pytest.mark.cluster, pytest.mark.real_start]


class Service:
    """A `start` whose output goes to one file, which stands for the journal."""

    def __init__(self, data_dir, folder):
        self.data_dir, self.log, self.process = data_dir, folder / "log", None
        self.notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notices.bind("")  # an abstract name

    def start(self, *options, is_journal=False):
        with self.log.open("a") as log:
            found = os.fstat(log.fileno())
            variables = {
                "NOTIFY_SOCKET": f"@{self.notices.getsockname()[1:].decode()}",
                "JOURNAL_STREAM": f"{found.st_dev}:{found.st_ino + (not is_journal)}",
            }
            command = [*COMMAND, "start", f"--data={self.data_dir}", "--workers=1", "--no-pin", *options]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | variables)

    def is_ready(self, timeout_s=WAIT_S_MAX):
        self.notices.settimeout(timeout_s)
        try:
            return self.notices.recv(100) == b"READY=1"
        except TimeoutError:
            return False

    def stop(self):
        self.process.terminate()
        return self.process.wait(WAIT_S_MAX)


@pytest.fixture
def service(tmp_data_dir, tmp_path):
    service = Service(tmp_data_dir, tmp_path)
    with service.notices:
        yield service
        service.stop()


def test_it_reports_readiness_and_gives_warnings_their_priority(service):
    service.start(is_journal=True)
    assert service.is_ready()
    with Client(service.data_dir) as client:
        os.kill(client.status()["workers"][0]["pid"], signal.SIGKILL)
    wait_until(lambda: "restarting" in service.log.read_text(), "the warning")
    lines = service.log.read_text().splitlines()
    assert {line[:3] for line in lines if " WARNING " in line} == {"<4>"}
    assert {line[:3] for line in lines if " INFO " in line} == {"<6>"}


def test_a_failed_start_is_an_error_in_the_journal_and_is_never_ready(service):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        service.start(f"--http={taken.getsockname()[1]}", is_journal=True)
        assert service.process.wait(WAIT_S_MAX) == 1
    assert "\n<3>Error: " in service.log.read_text() and not service.is_ready(0.01)


def test_each_line_of_the_json_log_is_json(service):
    service.start("--log-format=json", "--http=0")
    assert service.is_ready() and service.stop() == 0
    records = [json.loads(line) for line in service.log.read_text().splitlines()]
    assert [one["http"][:17] for one in records if one["message"].startswith("READY")] == [
        "http://127.0.0.1:"
    ]


def holds_sighup(process):
    status = dict(line.split(":", 1) for line in Path(f"/proc/{process.pid}/status").read_text().splitlines())
    return (int(status["SigBlk"], 16) | int(status["SigCgt"], 16)) >> signal.SIGHUP - 1 & 1


@pytest.mark.parametrize("more", [[], ["--supervise"]])
def test_sighup_is_harmless_throughout_a_start_with_a_certificate(service, tmp_path, more):
    make_certificate(tmp_path)
    service.start("--http=0", f"--http-cert={tmp_path}/cert", f"--http-key={tmp_path}/key", *more)
    while not holds_sighup(service.process):  # no program can act before its interpreter has started
        time.sleep(0.001)
    assert not psutil.Process(service.process.pid).children()
    while not service.is_ready(0.01):
        assert service.process.poll() is None
        service.process.send_signal(signal.SIGHUP)
    wait_until(lambda: "reloaded the TLS" in service.log.read_text(), "a reload")
    assert service.stop() == 0 and "restarting" not in service.log.read_text()


def test_sighup_stops_a_start_without_a_certificate(service):
    service.start()
    while not holds_sighup(service.process):
        time.sleep(0.001)
    service.process.send_signal(signal.SIGHUP)
    assert service.process.wait(WAIT_S_MAX) in (0, -signal.SIGHUP)
