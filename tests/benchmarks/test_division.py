"""The comparison of shards and replicas."""

import pytest

from benchmarks.matching import division
from benchmarks.matching.division import Cost
from pubsub_cluster.papers.common.measuring.runner import Results
from tests.support.systems import needs_linux


@pytest.mark.quick
@needs_linux("the benchmarks")
def test_the_limit_follows_from_the_busiest_thread_with_two_replicas():
    rounds = {
        "one worker": [{"blocking": Cost(50, 1, 1, 1), "streamed": Cost(40, 1, 1, 1)}],
        "two replicas": [{"blocking": Cost(51, 1, 1, 1), "streamed": Cost(20, 30, 4, 5)}],
        "two shards": [{"blocking": Cost(35, 1, 1, 1), "streamed": Cost(25, 1, 1, 1)}],
    }
    division.summarise(results := Results("site", 10), rounds)
    found = {one.figure: one.value for one in results.figures()}
    assert [found[f"blocking: {name}"] for name in division.DIVISIONS] == [50, 51, 35]
    names = division.WORKERS, division.LOOP, division.LIMIT, division.FED
    assert [found[f"streamed: {name}"] for name in names] == [30, 4, 200_000, 6]


@pytest.mark.cluster
def test_a_small_run_measures_every_division(monkeypatch, capsys):
    monkeypatch.setitem(division.EVENT_COUNTS, "price-alerts", {100: 200})
    assert division.main(["--sites=price-alerts", "--subscriptions=200", "--rounds=1"]) == 0
    printed = capsys.readouterr().out
    for figure in (*division.DIVISIONS, division.LIMIT):
        assert f"batches of 100, streamed: {figure}" in printed
        assert f"streamed to a keyed queue: {figure}" in printed
