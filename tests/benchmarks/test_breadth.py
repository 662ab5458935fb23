"""The benchmark of every feature runs the rows that are asked for."""

import pytest

from benchmarks.breadth import __main__ as breadth


def test_only_the_chosen_rows_are_measured(capsys, monkeypatch):
    monkeypatch.setenv("PUBSUB_CLUSTER_WAIT_FOR_KERNELS", "1")  # restores what the runner sets
    monkeypatch.setattr(breadth, "precompile", lambda: None)  # these rows need few of the kernels
    assert breadth.main(["--only", "rules/many sql", "--scale", "0.001"]) == 0
    figures = [line.split("  ")[1] for line in capsys.readouterr().out.splitlines()]
    assert figures == [f"subscribe_many sql{part}" for part in ("", ", wall", " / baseline")]
    with pytest.raises(SystemExit, match="2"):
        breadth.main(["--only", "nothing"])
