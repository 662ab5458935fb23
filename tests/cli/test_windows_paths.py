"""On Windows, the command line expands paths and nothing else."""

import os
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from pubsub_cluster.cli import main, windows_paths


@pytest.fixture(autouse=True)
def windows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(windows_paths, "SHELL_EXPANDS_PATHS", False)
    monkeypatch.setattr("click.core.os", SimpleNamespace(**vars(os) | {"name": "nt"}))
    monkeypatch.setattr(main, "write_utf8", lambda: None)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)
    Path("logs").mkdir()
    for name in "logs/a.ndjson", "logs/b.ndjson", "bikes":
        Path(name).write_text('{"price": "$HOME"}\n')
    Path("rules.txt").write_text('price = "$HOME"\n')


@pytest.mark.parametrize(
    ("arguments", "text", "count"),
    [
        (["match", "--json", "--rules", "~/rules.txt", "logs/*.ndjson"], ".ndjson", 2),
        (["match", "--json", "--rules", "r*.txt", '{"price": "$HOME"}'], "<argument>", 1),
        (["explain", 'price = "$HOME"', "--event", "~/logs/a.*"], '+ price = "$HOME"', 1),
        (["check", "*.txt", "--events", "logs/*"], "2 of 2", 1),
        (["check", "bike*", "--dialect", "search", "--events", '{"title": "bikes"}'], "1 of 1", 1),
    ],
)
def test_only_paths_are_expanded(
    arguments: list[str],
    text: str,
    count: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(sys, "argv", ["pubsub-cluster", *arguments])
    code, output = main.run(), capsys.readouterr()
    assert (code, sum(text in line for line in output.out.splitlines())) == (0, count), output
