"""`start --http`, TLS and login links."""

import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
from itertools import takewhile
from pathlib import Path
from typing import Any

import httpx
import pytest
from click.testing import CliRunner

from pubsub_cluster.base.errors import AuthenticationError, StartError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.config import ClusterConfig, http_address
from pubsub_cluster.coordinator.gateway_process import GatewayProcess
from pubsub_cluster.gateway.login_links import FOLDER, new_login_link, redeem
from tests.support.clusters import wait_until
from tests.support.gateways import listening, make_certificate
from tests.support.services import COMMAND, started

pytestmark = pytest.mark.real_start


@pytest.mark.cluster
@pytest.mark.parametrize("more", [[], ["--supervise"]])
def test_sighup_reloads_the_certificate(tmp_data_dir, tmp_path, more):
    old, log = make_certificate(tmp_path), tmp_path / "log"
    options = [
        "--shards=1",
        "--http=127.0.0.1:0",
        f"--http-cert={tmp_path}/cert",
        f"--http-key={tmp_path}/key",
    ]
    with started([*COMMAND, "start", f"--data={tmp_data_dir}", *options, *more], log) as process:
        url = re.search(r"https://\S+", log.read_text())[0]
        with httpx.Client(base_url=url, verify=old, trust_env=False, timeout=60) as kept:
            (tmp_path / "key").write_text("half written")
            process.send_signal(signal.SIGHUP)
            wait_until(lambda: "was not reloaded" in log.read_text(), "the error is logged")
            assert kept.get("/healthz").is_success
            new = make_certificate(tmp_path, "rsa:2048")
            process.send_signal(signal.SIGHUP)
            wait_until(lambda: "reloaded the TLS" in log.read_text(), "the certificate is reloaded")
        assert httpx.get(f"{url}/readyz", verify=new, trust_env=False, timeout=60).is_success
    assert process.returncode == 0 and "restarting" not in log.read_text()


@pytest.mark.cluster
def test_a_terminal_gets_a_login_link_and_closing_it_stops_the_cluster(tmp_data_dir, tmp_path):
    make_certificate(tmp_path)
    options = [
        "--shards=1",
        "--http=127.0.0.1:0",
        f"--http-cert={tmp_path}/cert",
        f"--http-key={tmp_path}/key",
    ]
    ours, theirs = os.openpty()
    launch = ["env", "--default-signal=HUP", "setsid", "--ctty"]  # the tests may run under nohup
    command = [*launch, *COMMAND, "start", f"--data={tmp_data_dir}", *options]
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=subprocess.DEVNULL) as process:
        try:
            os.close(theirs)
            with open(ours, "rb", buffering=0) as terminal:
                assert any(
                    b"/#login=" in line for line in takewhile(lambda one: b"next" not in one, terminal)
                )
            assert process.wait(60) == 0
        finally:
            process.kill()


@pytest.mark.cluster
def test_first_start_serves_over_tls(tmp_data_dir: Path, tmp_path: Path) -> None:
    def command(*arguments: str) -> Any:
        result = CliRunner().invoke(cli, [*arguments, "--data", str(tmp_data_dir), "--json"])
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)

    trust = make_certificate(tmp_path)
    tls = f"--http-cert={tmp_path}/cert", f"--http-key={tmp_path}/key"
    origins = "--cors-allow=https://a.test", "--cors-allow=https://b.test"
    ready = command("start", "--detach", "--shards=1", "--http=127.0.0.1:0", *tls, *origins)
    try:
        with httpx.Client(base_url=ready["http"], verify=trust, timeout=90, trust_env=False) as http:
            tokens = [command("login", "--token")["token"]]
            for link in (ready["login"], command("login")["login"]):
                body = {"code": link.removeprefix(f"{ready['http']}/#login=")}
                tokens.append(http.post("/v1/login", json=body).json()["token"])
                assert http.post("/v1/login", json=body).status_code == 401
            for token in tokens:
                http.headers["Authorization"] = f"Bearer {token}"
                assert http.get("/v1/status").json()["http"]["url"].startswith("https://")
            for origin in ("https://a.test", "https://b.test"):
                assert http.get("/healthz", headers={"Origin": origin}).headers["access-control-allow-origin"]
            assert not (tmp_data_dir / "server.key").exists()  # a temporary token is no account
            with listening(http, owner="ann") as events:
                command("stop")
                assert [event.kind for event in events] == ["ready", "reconnect"]
    finally:
        CliRunner().invoke(cli, ["stop", "--data", str(tmp_data_dir)])
        os.waitpid(ready["pids"]["coordinator"], 0)
    log = (tmp_data_dir / "coordinator.log").read_text()
    assert "Traceback" not in log and not any(token in log for token in tokens)


@pytest.mark.cluster
def test_the_heartbeat_ignores_the_wall_clock(tmp_path: Path) -> None:
    program = """if True:
        import itertools, pathlib, socket, sys, time
        from pubsub_cluster.gateway import process
        time.time = itertools.count(time.time(), -300).__next__  # set back at every reading
        process.HEARTBEAT_S = 0.01
        process.serve(pathlib.Path(sys.argv[1]), socket.create_server(("127.0.0.1", 0)), None, None, [])
    """
    with subprocess.Popen([sys.executable, "-c", program, tmp_path], stdout=subprocess.PIPE) as gateway:
        try:
            for _ in range(3):
                assert select.select([gateway.stdout], [], [], 60)[0], "the heartbeat has stopped"
                assert os.read(gateway.stdout.fileno(), 1) == b"\n"
        finally:
            gateway.kill()


def test_login_links_expire(tmp_path: Path) -> None:
    code = new_login_link(tmp_path, "").removeprefix("/#login=")
    os.utime(next((tmp_path / FOLDER).iterdir()), (0, 0))
    with pytest.raises(AuthenticationError):
        redeem(tmp_path, code)


def test_http_addresses_are_parsed_and_validated() -> None:
    for address in ("8080", ":8080", "127.0.0.1:8080", "http://127.0.0.1:8080/"):
        assert http_address(address) == ("127.0.0.1", 8080)
    assert http_address("[::1]:80") == ("::1", 80)
    for address in ("", "localhost", "127.0.0.1:65536", "https://127.0.0.1:1"):
        with pytest.raises(StartError, match="invalid HTTP address"):
            http_address(address)


def test_a_busy_port_or_bad_certificate_fails_the_start(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as busy:
        address = str(busy.getsockname()[1])
        for cert, message in ((None, "already in use"), (__file__, "cannot be loaded")):
            with pytest.raises(StartError, match=message):
                GatewayProcess(ClusterConfig(tmp_path, http=address, http_cert=cert), address)


@pytest.mark.long
def test_a_broken_installation_fails_the_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "uvloop.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with pytest.raises(StartError, match="did not start"):
        GatewayProcess(ClusterConfig(tmp_path), "0")
