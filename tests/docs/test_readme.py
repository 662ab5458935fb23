"""The examples of the README, the tutorial and the guides print what the pages say."""

from __future__ import annotations

import doctest
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[2]


def blocks(page: str, language: str) -> str:
    return "".join(re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL))


@pytest.mark.cluster
@pytest.mark.parametrize("page", ["README.md", "docs/guides/publishing.md", "docs/papers/README.md"])
def test_python_prints_what_its_comments_say(page: str, capsys: pytest.CaptureFixture[str]) -> None:
    code = blocks(page, "python")
    scope: dict[str, Any] = {}
    try:
        exec(compile(code, page, "exec"), scope)
    finally:
        if "cluster" in scope:
            scope["cluster"].stop()
    assert capsys.readouterr().out.splitlines() == re.findall(r"# (.*)", code) != []


@pytest.mark.cluster
def test_tutorial_prints_the_documented_output(tmp_data_dir: Path) -> None:
    lines = blocks("docs/tutorial.md", "console").splitlines(keepends=True)
    commands = "".join(line[2:] for line in lines if line.startswith(("$ ", "> ")))
    expected = "".join(line for line in lines if not line.startswith(("$ ", "> ")))
    setup = f"""
        python() {{ {shlex.quote(sys.executable)} "$@"; }}
        pubsub-cluster() {{ timeout 240 {shlex.quote(sys.executable)} -m pubsub_cluster.cli "$@"; }}
        trap '[ $? = 0 ] || pubsub-cluster stop --data data' EXIT
    """
    done = subprocess.run(
        ["bash", "-ec", setup + commands],
        cwd=tmp_data_dir,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PUBSUB_CLUSTER_DATA": str(tmp_data_dir / "data")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert doctest.OutputChecker().check_output(expected, done.stdout, doctest.ELLIPSIS), done.stdout
