"""The examples of the README, the tutorial and the guides print what the pages say."""

import doctest
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil
import pytest
from standardwebhooks import Webhook

from pubsub_cluster import Client
from tests.simulation.cluster import SimulatedCluster
from tests.support.manual import code_blocks, section
from tests.support.webhook_server import WebhookServer

ROOT = Path(__file__).parents[2]


def blocks(page: str, language: str) -> str:
    return "".join(re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL))


@pytest.mark.quick
@pytest.mark.cluster
@pytest.mark.parametrize("page", ["README.md", "docs/guides/publishing.md", "docs/papers.md"])
def test_python_prints_what_its_comments_say(page: str, capsys: pytest.CaptureFixture[str]) -> None:
    code = blocks(page, "python")
    scope: dict[str, Any] = {}
    try:
        exec(compile(code, page, "exec"), scope)
    finally:
        if "cluster" in scope:
            scope["cluster"].stop()
    assert capsys.readouterr().out.splitlines() == re.findall(r"# (.*)", code) != []


def run_session(page: str, folder: Path, cleanup: str) -> str:
    """Run the commands of a page's console blocks, compare their output with the page and return it."""
    lines = blocks(page, "console").splitlines(keepends=True)
    commands = "".join(line[2:] for line in lines if line.startswith(("$ ", "> ")))
    expected = "".join(line for line in lines if not line.startswith(("$ ", "> ")))
    setup = f"""
        python() {{ {shlex.quote(sys.executable)} "$@"; }}
        pubsub-cluster() {{ timeout 240 {shlex.quote(sys.executable)} -m pubsub_cluster.cli "$@"; }}
        trap '{cleanup}' EXIT
    """
    done = subprocess.run(
        ["bash", "-ec", setup + commands],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PUBSUB_CLUSTER_DATA": str(folder / "data")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert doctest.OutputChecker().check_output(expected, done.stdout, doctest.ELLIPSIS), done.stdout
    return done.stdout


@pytest.mark.cluster
def test_tutorial_prints_the_documented_output(tmp_data_dir: Path) -> None:
    run_session("docs/tutorial.md", tmp_data_dir, "[ $? = 0 ] || pubsub-cluster stop --data data")


@pytest.mark.cluster
def test_three_commands_lead_from_eventbridge_rules_to_a_signed_webhook(tmp_data_dir: Path) -> None:
    page, queues = "docs/guides/rule-sets.md", tmp_data_dir / "rules" / "queues.yaml"
    shutil.copytree(ROOT / "examples" / "deployment", tmp_data_dir, dirs_exist_ok=True)
    assert blocks(page, "yaml") == queues.read_text() and blocks(page, "console").count("$ ") == 3
    with WebhookServer() as server:
        queues.write_text(queues.read_text().replace("9000", str(server.server_port)))
        try:
            output = run_session(page, tmp_data_dir, ":")
            [request] = server.take(1)
        finally:
            with Client(tmp_data_dir / "data") as client:
                pid = client.status()["pid"]
                client.stop_cluster()
            psutil.wait_procs([psutil.Process(pid)], 60)
    [secret] = re.findall(r"whsec_\S+", output)
    assert Webhook(secret).verify(request.body, request.headers)["detail"] == {"total": 2500}


@pytest.mark.parametrize(
    ("page", "title", "printed"),
    [
        (
            "timed-alarms",
            None,
            "[('front', 'matched')]\n[('front', 'left-open')]\n[('front', 'cleared')]\n1\n",
        ),
        ("rule-sets", "A SQL table as the source of truth", "['1'] 1\n"),
    ],
)
def test_guides_for_a_running_cluster_print_what_they_say(page, title, printed, capsys, monkeypatch):
    text = section(f"guides/{page}", title) if title else (ROOT / f"docs/guides/{page}.md").read_text()
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        monkeypatch.setattr("pubsub_cluster.Client", cluster.client)
        exec(code := "".join(code_blocks(text)), {})
    assert capsys.readouterr().out == printed and all(f"# {one}" in code for one in printed.splitlines())


@pytest.mark.cluster
def test_the_highlighting_guide_writes_its_mail(capsys):
    text = section("guides/rules", "Highlighting")
    exec("".join(code_blocks(text)), {})
    assert [capsys.readouterr().out] == code_blocks(text, "text")
