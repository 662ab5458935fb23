"""The comparison of shards and replicas, and its tables."""

from functools import partial

import pytest

from benchmarks.matching import division
from benchmarks.matching.division import Cost
from benchmarks.reports import figures, sizing
from pubsub_cluster.papers.common.measuring import record
from pubsub_cluster.papers.common.measuring.runner import Results
from tests.support.systems import needs_linux


def rows_of(block, folder, monkeypatch):
    monkeypatch.setattr(sizing, "read", partial(record.read, folder=folder))
    table = figures.BLOCKS[block]().partition("\n\n")[0]
    return [line.strip("| ").split(" | ") for line in table.splitlines()[2:]]


@pytest.mark.quick
@needs_linux("the benchmarks")
def test_the_limit_follows_from_the_busiest_thread_with_two_replicas(tmp_path, monkeypatch):
    rounds = {
        "one worker": [{"blocking": Cost(50, 1, 1, 1), "streamed": Cost(40, 1, 1, 1)}],
        "two replicas": [{"blocking": Cost(51, 1, 1, 1), "streamed": Cost(20, 30, 4, 5)}],
        "two shards": [{"blocking": Cost(35, 1, 1, 1), "streamed": Cost(25, 1, 1, 1)}],
    }
    division.summarise(results := Results("site", 10), rounds)
    record.write(division.CSV, results.figures(), folder=tmp_path)
    assert rows_of("division", tmp_path, monkeypatch) == [
        ["site, 10", "blocking", "50", "51", "35"],
        ["site, 10", "streamed", "40", "20", "25"],
    ]
    assert rows_of("coordinator-limit", tmp_path, monkeypatch) == [
        ["site, 10", "streamed", "30", "4", "200,000", "6"]
    ]


@pytest.mark.cluster
def test_a_small_run_measures_every_division(monkeypatch, capsys):
    monkeypatch.setitem(division.EVENT_COUNTS, "price-alerts", {100: 200})
    assert division.main(["--sites=price-alerts", "--subscriptions=200", "--rounds=1"]) == 0
    printed = capsys.readouterr().out
    for figure in (*division.DIVISIONS, division.LIMIT):
        assert f"batches of 100, streamed: {figure}" in printed
        assert f"streamed to a keyed queue: {figure}" in printed
