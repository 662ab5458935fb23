"""The checks and tables of the comparisons with other servers and with sorted thresholds."""

import contextlib
from random import Random

import pytest

from benchmarks.peers import alternatives, report, ticks
from benchmarks.peers.exchange import CLEAR_WHEN, COOLDOWN, KEY, Alert, Exchange, Oracle
from benchmarks.peers.parts import Parts
from benchmarks.reports import figures, tables
from pubsub_cluster.papers.common.measuring import record
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.runner import Results


@pytest.mark.parametrize("found", [[], [(1, 5), (1, 5)], [(1, 5), (1, 7)], [(1, 5), (1, 6), (1, 6)]])
def test_only_a_pair_at_the_edge_of_a_circle_may_go_either_way(found):
    drawn = alternatives.Round([], {(1, 5)}, {(1, 6)})
    drawn.check("site", [(1, 5)])
    drawn.check("site", [(1, 6), (1, 5)])
    with pytest.raises(WrongAnswer, match="site differs in 1 "):
        drawn.check("site", found)


@pytest.mark.parametrize(
    ("mode", "expected"), [(KEY, [101, 102, 103]), (COOLDOWN, [101]), (CLEAR_WHEN, [98, 101, 103])]
)
def test_the_oracle_of_ticks_knows_each_mode(mode, expected):
    prices = [{"symbol": "S0", "price": price} for price in (100, 101, 104, 99.5, 102, 98, 103)]
    assert Oracle([Alert("S0", 1, 100.0)], mode).follow(prices) == ([(0, price) for price in expected], 4)


def test_sorted_lists_tell_what_the_oracle_does():
    exchange = Exchange(Random(1), 10_000)
    oracle, some = Oracle(exchange.alerts, KEY), exchange.ticks(1_000)
    oracle.follow(exchange.opening)
    with contextlib.ExitStack() as cleanup:
        plain = ticks.SortedLists(cleanup, exchange.alerts, exchange.opening)
        plain.take(some)
        assert sorted(plain.drain()) == oracle.follow(some)[0] != []


def test_servers_are_recorded_and_shown_one_at_a_time(tmp_path, monkeypatch):
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    assert figures.BLOCKS["saved-searches"]() == tables.NOT_MEASURED
    for server, time_us in (("OpenSearch", 900), ("cluster", 50), ("cluster", 40)):
        results = Results(f"{alternatives.NAME} in {server}", 1_000)
        results.add("match singly", "us", time_us)
        record.write(report.CSV, Parts([results]).figures(), keep_others=True)
    rows = "| SEARCHES in OpenSearch, 1,000 | 900 |\n| SEARCHES in cluster, 1,000 | 40 |\n"
    assert rows in figures.BLOCKS["saved-searches"]()
    assert figures.BLOCKS["alternatives-claim"]() == tables.NOT_MEASURED


def test_the_readme_gives_wins_and_losses_as_ratios(tmp_path, monkeypatch):
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    prices = Results(f"{ticks.NAME} with {KEY}", 1_000_000)
    prices.add_ratio(ticks.USUAL.ratio, [70], [7])
    prices.add(ticks.RATE, "", 20_000)
    cooled = Results(f"{ticks.NAME} with cooldown_s", 1_000_000)
    cooled.add_ratio(ticks.USUAL.ratio, [84], [7])
    cooled.add(ticks.RATE, "", 30_000)
    postgres = Results(f"{alternatives.NAME} in PostgreSQL", 1_000_000)
    for kind, ratio in ("tell once in batches", 0.8), ("tell once singly", 0.64), (alternatives.LOADING, 3):
        postgres.add(alternatives.ratio_of(kind), "", ratio)
    record.write(report.CSV, Parts([prices, cooled, postgres]).figures())
    text = figures.BLOCKS["alternatives-claim"]()
    for row in (
        "with notifying | 0.80 |",
        "at a time | 0.64 |",
        "the searches | 3.0 |",
        "price thresholds | 10.0 to 12.0 |",
        "take 20,000 ticks a second",
    ):
        assert row in text
