"""The commands and probes of the files in `deploy/`, with a temporary data directory, on loopback."""

import json
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import httpx
import pytest
import yaml

from tests.support.operator_shell import shell
from tests.support.proxy import LOOPBACK, free_port
from tests.support.services import COMMAND, started

ROOT = Path(__file__).parents[3]
DOCKERFILE = (ROOT / "deploy/Dockerfile").read_text()
UNIT = (ROOT / "deploy/pubsub-cluster.service").read_text()
BACKUP = re.search(r"ExecStart=(.+)", (ROOT / "deploy/pubsub-cluster-backup.service").read_text())[1].split()
_, CONFIG_MAP, STATEFUL_SET = yaml.safe_load_all((ROOT / "deploy/kubernetes.yaml").read_text())
COMPOSE = yaml.safe_load((ROOT / "deploy/compose.yaml").read_text())["services"]["alerts"]
[CONTAINER] = STATEFUL_SET["spec"]["template"]["spec"]["containers"]
HEALTH_CHECK, DOCKER_START = map(json.loads, re.findall(r"CMD (\[.*\])", DOCKERFILE))
PROBES = [CONTAINER[f"{kind}Probe"] for kind in ("startup", "readiness", "liveness")]

SERVICES = {
    "compose": (COMPOSE["command"], [{"exec": {"command": COMPOSE["healthcheck"]["test"][1:]}}]),
    "docker": (DOCKER_START, [{"exec": {"command": HEALTH_CHECK}}]),
    "kubernetes": (CONTAINER["args"], PROBES),
    "systemd": (re.search(r"ExecStart=(.+)", UNIT)[1].split(), []),
}


def local(command, data_dir, folder):
    program, *arguments = command
    assert Path(program).name == "pubsub-cluster"
    for pattern, replacement in {
        r"[\d.]+:8080$": "127.0.0.1:0",
        r"[\d.]+:7700$": f"{LOOPBACK}:{free_port()}",
        r"/.*/site\.json$": f"{folder}/site.json",
        r"^/var/lib/alerts$": str(data_dir),
        r"/etc/pubsub-cluster": str(folder),
    }.items():
        arguments = [re.sub(pattern, replacement, one) for one in arguments]
    return [*COMMAND, *arguments]


@pytest.mark.cluster
@pytest.mark.parametrize("name", SERVICES)
def test_the_service_serves_http_and_logs_no_login_link(name, tmp_data_dir, tmp_path):
    (start, probes), log = SERVICES[name], tmp_path / "log"
    env = os.environ | {"PUBSUB_CLUSTER_DATA": str(tmp_data_dir)}
    for file, text in CONFIG_MAP["data"].items():
        (tmp_path / file).write_text(text)

    def run(command):
        return subprocess.run(
            local(command, tmp_data_dir, tmp_path), env=env, capture_output=True, text=True, timeout=90
        )

    with started(local(start, tmp_data_dir, tmp_path), log, env) as process:
        login = json.loads(run(["pubsub-cluster", "login", "--token", "--json"]).stdout)
        headers = {"Authorization": f"Bearer {login['token']}"}
        with httpx.Client(base_url=login["http"], headers=headers, trust_env=False, timeout=60) as http:
            assert http.post("/v1/subscriptions", json={"expr": "price > 100"}).is_success
            assert all(http.get(one["httpGet"]["path"]).is_success for one in probes if "httpGet" in one)
        assert (tmp_path / "site.json").exists() == (name != "docker")
        commands = [one["exec"]["command"] for one in probes if "exec" in one]
        assert not any(run(command).returncode for command in commands)
        if name == "systemd":
            words = [one.replace("/var/lib/alerts-backups", str(tmp_path)) for one in BACKUP]
            shell(" ".join(words).replace("/opt/alerts/bin", str(ROOT / "deploy")), tmp_path, tmp_data_dir)
            assert len(list(tmp_path.glob("archives/*/*.tar.gz"))) == 1
    assert process.returncode == 0 and "#login=" not in log.read_text()
    assert all(run(command).returncode for command in commands)


def test_the_image_gets_every_folder_of_the_package():
    folders = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"][
        "package-dir"
    ].values()
    assert {f"!{name}" for name in folders} <= set((ROOT / ".dockerignore").read_text().split())


def test_the_manual_uses_the_folders_of_the_deployment_files():
    manual = (ROOT / "docs/operations/deploy.md").read_text()
    assert f"{re.search('Environment=(.+)', UNIT)[1]} /opt/alerts/bin/pubsub-cluster precompile" in manual
    for folder in map(Path, BACKUP[-2:]):
        assert f"`{folder}`" in manual
    assert {"name": "config", "mountPath": "/etc/pubsub-cluster"} in CONTAINER["volumeMounts"]
    assert "WORKDIR /volume\n" in DOCKERFILE and "--restart unless-stopped" in manual


def test_the_first_process_of_a_container_ends_on_a_sigterm_during_its_imports():
    code = (
        "import os, signal; from pubsub_cluster.cli.interrupts import run_interruptibly\n"
        "os.getpid = lambda: 1; signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"  # as Linux treats PID 1
        "run_interruptibly(lambda: signal.raise_signal(signal.SIGTERM) or int)"
    )
    assert subprocess.run([sys.executable, "-c", code], timeout=60).returncode == 143


def test_the_unit_outlives_a_child_that_is_killed_for_memory():
    assert "OOMPolicy=continue" in UNIT.partition("[Service]")[2].splitlines()
