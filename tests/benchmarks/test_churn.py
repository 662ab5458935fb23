"""The churn and restart benchmarks check their answers and report every figure that has a target."""

import os
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any, cast

import numpy as np
import pytest

from benchmarks.changes import churn, restart
from benchmarks.changes.churn import BATCH, Publisher
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.runner import Results

BASE_SIZE = 10


def publisher() -> Publisher:
    """Return a publisher whose first event matches the base handles 3 and 4, and at most one other."""
    cluster = SimpleNamespace(pids=lambda: {"workers": [os.getpid()]})
    base, most = np.zeros(BATCH, np.int64), np.zeros(BATCH, np.int64)
    base[0], most[0] = checksums.of_lists([[2, 3]])[0], 1
    return Publisher(cast(Any, None), cast(Any, cluster), [], [base], [most], BASE_SIZE)


def matches(*handles: int) -> Any:
    counts = np.zeros(BATCH, np.int64)
    counts[0] = len(handles)
    return SimpleNamespace(handles=np.array(handles, np.uint64), counts=counts)


def test_churn_publisher_rejects_missing_and_impossible_matches() -> None:
    for right in ((3, 4), (3, 4, 11)):
        publisher().check(0, matches(*right))
    for wrong in ((3,), (3, 5), (3, 11), (3, 4, 5), (3, 4, 11, 12)):
        with pytest.raises(WrongAnswer):
            publisher().check(0, matches(*wrong))


@pytest.mark.cluster
@pytest.mark.slow
def test_churn_reports_a_figure_for_every_target(monkeypatch):
    monkeypatch.setattr(churn, "ROUNDS", 2)
    results = Results("W0", 5_000, 1, churn.TARGETS)
    churn.measure(results, rate=2_000, seconds=0.5)
    figures = {figure.figure: figure for figure in results.figures()}
    assert {name: figure.target for name, figure in figures.items() if figure.target} == churn.TARGETS
    assert figures["events beside changes, share of quiet"].spread
    assert figures["full speed, 2 x 1 / 1 x 2"].value > 0


@pytest.mark.cluster
@pytest.mark.slow
def test_restarts_are_reported_as_median_and_range(monkeypatch, capsys):
    seconds, first_answer = iter([4.0, 3.0, 2.0, 6.0, 1.0]), restart.first_answer
    monkeypatch.setattr(
        restart, "first_answer", lambda *arguments: first_answer(*arguments) and next(seconds)
    )
    assert restart.main(["--subscriptions=500", "--rounds=2"]) == 0
    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert [line.partition("first answer, ")[2] for line in lines[2:]] == [
        "killed right after the load 4 s",
        "killed at rest 4.5 s (3 to 6)",
        "stopped at rest 1.5 s (1 to 2)",
    ]


def test_restart_rejects_a_wrong_first_answer() -> None:
    """A stand-in for a cluster that answers with the handles 1 and 2."""
    reply = SimpleNamespace(offsets=[0, 2], handles=np.array([1, 2]))
    client = SimpleNamespace(publish=lambda _: reply)
    cluster = cast(Any, SimpleNamespace(start=lambda: None, client=lambda **_: nullcontext(client)))
    assert restart.first_answer(cluster, {}, checksums.of_lists([[0, 1]])) < 60.0
    with pytest.raises(WrongAnswer):
        restart.first_answer(cluster, {}, checksums.of_lists([[0, 2]]))
