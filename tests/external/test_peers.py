"""The comparisons with Lucene Monitor, which Maven fetches, and with the installed nats-server."""

from __future__ import annotations

import pytest

from benchmarks.peers import report, services
from benchmarks.peers.comparison import Comparison, Settings
from benchmarks.peers.sides import NATS
from benchmarks.peers.systems import ENGINE, LUCENE, configure
from benchmarks.peers.workloads import WORKLOADS

pytestmark = pytest.mark.integration


def test_lucene_monitor_gives_the_engines_answers() -> None:
    settings = Settings(rounds=1, warm_up_s=0)
    comparison = Comparison(WORKLOADS["WORDS"]._replace(events=1_000), 2_000, settings)
    samples = comparison.run([configure(ENGINE, "WORDS"), configure(LUCENE, "WORDS")])
    assert samples[LUCENE, "matches"] == samples[ENGINE, "matches"] != [0]


def test_nats_server_answers_and_delivers_everything(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "EVENTS", 50)
    values = {one.figure: one.value for one in services.measure(2_000, 1).figures()}
    assert all(values[f"{ours} / {NATS}, {kind}"] > 0 for ours, kind in report.SERVICE_ROWS.values())
    assert [values[f"{NATS}, {kind}, lost"] for kind in (services.LIVE, services.DURABLE)] == [0, 0]
