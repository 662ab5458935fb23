"""The comparisons with Lucene Monitor, which Maven fetches, and with the installed nats-server."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.peers import report, services
from benchmarks.peers.comparison import EXTRA, MISSING, Comparison, Settings
from benchmarks.peers.sides import NATS
from benchmarks.peers.systems import ENGINE, LUCENE, configure
from benchmarks.peers.workloads import WORKLOADS
from tests.benchmarks.small_news import MATCHES, use_small_news

pytestmark = pytest.mark.integration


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
    assert all(values[f"{ours} / {NATS}, {kind}"] > 0 for ours, kind in report.SERVICE_ROWS.values())
    assert [values[f"{NATS}, {kind}, lost"] for kind in (services.LIVE, services.DURABLE)] == [0, 0]
