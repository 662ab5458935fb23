"""The comparisons with Lucene Monitor and OpenSearch, which Maven fetches, and with installed servers."""

from pathlib import Path

import pytest

from benchmarks.peers import alternatives, busy_site, report, services, sites, ticks
from benchmarks.peers.comparison import EXTRA, MISSING, Comparison, Settings
from benchmarks.peers.opensearch_site import OpenSearchSite
from benchmarks.peers.sides import NATS
from benchmarks.peers.systems import ENGINE, LUCENE, configure
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.reports import figures
from pubsub_cluster.papers.common.measuring import record
from tests.benchmarks.small_news import MATCHES, use_small_news

pytestmark = pytest.mark.external


def test_lucene_monitor_gives_the_engines_answers() -> None:
    settings = Settings(rounds=1, warm_up_s=0)
    comparison = Comparison(WORKLOADS["WORDS"]._replace(events=1_000), 2_000, settings)
    samples = comparison.run([configure(ENGINE, "WORDS"), configure(LUCENE, "WORDS")])
    assert samples[LUCENE, "matches"] == samples[ENGINE, "matches"] != [0]


def test_lucene_monitor_gets_the_same_boolean_searches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_small_news(tmp_path, monkeypatch)
    workload = WORKLOADS["NEWS-BOOLEAN"]._replace(events=len(MATCHES), singles=len(MATCHES))
    samples = Comparison(workload, 5, Settings(rounds=1, warm_up_s=0)).run(
        [configure(LUCENE, "NEWS-BOOLEAN")]
    )
    assert samples[LUCENE, MISSING] == samples[LUCENE, EXTRA] == [0] != samples[LUCENE, "matches"]


def test_nats_server_answers_and_delivers_everything(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "EVENTS", 50)
    values = {one.figure: one.value for one in services.measure(2_000, 1).figures()}
    ratios = [value for figure, value in values.items() if f" / {NATS}, " in figure]
    assert len(ratios) >= 5 and min(ratios) > 0
    assert [values[f"{NATS}, {kind}, lost"] for kind in (services.LIVE, services.DURABLE)] == [0, 0]


def test_all_servers_find_the_same_saved_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alternatives, "LISTINGS", 200)
    monkeypatch.setattr(sites, "SETTLE_S", 0.2)
    monkeypatch.setattr(OpenSearchSite, "warm_up_s", 0)
    found = alternatives.measure(5_000, 1, alternatives.SERVERS).figures()
    values = {(one.workload, one.figure): one.value for one in found}
    assert values["SEARCHES in PostgreSQL", alternatives.ratio_of("tell once singly")] > 0
    assert values["SEARCHES in OpenSearch", "matches per listing"] > 0


def test_the_busy_site_is_measured_and_shown(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(busy_site, "LISTINGS", 200)
    monkeypatch.setattr(sites, "SETTLE_S", 0.2)
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    record.write(report.CSV, busy_site.measure(5_000, 1, alternatives.SERVERS).figures())
    table = figures.BLOCKS["busy-site"]()
    assert table.count("| SITE in ") == 3
    assert "| relative to PostgreSQL | listings a second reached | median delay, ms |" in table


def test_ticks_tell_the_expected_owners_in_every_mode(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sites, "SETTLE_S", 0.2)
    told = [one.value for one in ticks.measure(5_000, 1, ticks.MODES).figures() if one.figure == ticks.TOLD]
    assert len(told) == len(ticks.MODES) and min(told) > 0
