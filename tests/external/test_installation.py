"""Upgrading with pip, and systemd's verdict on the unit."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration
ROOT = Path(__file__).parents[2]
LAST_RELEASE = "c594799f"


def run(*command, folder):
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_pip_upgrades_the_last_release(source, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    run(sys.executable, "-m", "venv", "venv", folder=tmp_path)
    python, url = tmp_path / "venv/bin/python", f"git+{ROOT.as_uri()}"
    pip = [python, "-m", "pip"]
    newer = url
    if source == "wheel":
        run(*pip, "wheel", "--no-deps", url, folder=tmp_path)
        [newer] = tmp_path.glob("*.whl")
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    ask = "import importlib.metadata as m, pubsub_cluster as p\n"
    ask += "print(m.version('pubsub-cluster'), 'search' in dir(p))"
    for package, expected in ((f"{url}@{LAST_RELEASE}", "0.1.0 False"), (newer, f"{version} True")):
        run(*pip, "install", "--no-deps", "--upgrade", package, folder=tmp_path)
        assert run(python, "-c", ask, folder=tmp_path).stdout.strip() == expected


def test_systemd_accepts_the_unit(tmp_path):
    assert shutil.which("systemd-analyze"), "it is not installed: apt-get install systemd"
    unit = (ROOT / "deploy/pubsub-cluster.service").read_text().replace("#Exec", "Exec")
    (tmp_path / "a.service").write_text(unit.replace("/opt/alerts/bin/pubsub-cluster", sys.executable))
    assert not run("systemd-analyze", "verify", "./a.service", folder=tmp_path).stderr
