"""The health verdict, and a summary that fits one screen."""

from collections import defaultdict
from typing import Any

import pytest

from pubsub_cluster.cli.cluster.status_summary import summary
from pubsub_cluster.health.status import INCIDENTS, health


def workers(*ready: bool) -> list[dict[str, Any]]:
    return [
        {"worker": i, "pid": 100 + i, "shard": i % 2, "ready": is_ready, "events": 5, "restarts": 1}
        for i, is_ready in enumerate(ready)
    ]


TUNER = {"pid": 7, "ready": True, "restarts": 1}
STATUS = {
    "pid": 1, "endpoint": "ipc://" + "/long" * 20, "engine": "layout", "uptime_s": 61.5, "shards": 2,
    "replicas": 1, "resizing": None, "generation": 1, "subscriptions": 9, "delta_rows": 0, "listeners": 0,
    "batches_open": 0, "chunks_free": 4, "fallback_events": 1_234, "memory": {}, "segments": {},
    "counters": defaultdict(lambda: 10**12), "durable_receivers": defaultdict(int), "tuner": TUNER,
    "workers": workers(True, True), "self_check": {"differences": 0}, "durable": {"damage": None},
}  # fmt: skip
PROBLEMS = [
    ({"workers": workers(True, False, True)}, "unhealthy", "1 shard"),
    ({"workers": workers(*[True] * 255, False)}, "degraded", "1 worker is not ready"),
    ({"self_check": {"differences": 2}}, "unhealthy", "2 wrong answers"),
    ({"durable": {"damage": {"condition": "disk full"}}}, "unhealthy", "disk full"),
    ({"durable": {"damage": None, "write_error": "no space"}}, "unhealthy", "change log fail: no space"),
    ({"durable_receivers": defaultdict(int, damaged_records=2)}, "unhealthy", "outbox had 2 damaged records"),
    ({"watchdog": {"frozen": ["gateway"]}}, "degraded", "replaced: gateway"),
    ({"http": {"pid": None}}, "degraded", "gateway is restarting"),
    ({"incidents": dict.fromkeys(INCIDENTS, 3)}, "degraded", "slow listeners in the last minute: 3"),
    ({"tuner": {**TUNER, "ready": False}}, "degraded", "tuner"),
    ({"tuner": {**TUNER, "last_build_failed": True}}, "degraded", "build failed"),
    ({"chunks_free": 0}, "degraded", "backpressure"),
    ({"shared_memory_lacking_bytes": (2 << 20) + 1}, "degraded", "at least 3 MiB"),
]
DELIVERY_PROBLEMS = [
    ({"all_queues": {"suspended": 2}}, "degraded", "2 queues are suspended"),
    ({"all_queues": {"suspended": 1, "queues": [{"tenant": "acme"}]}}, "degraded", "with --tenant"),
    ({"all_queues": {"digests_filling": 1}}, "degraded", "nearly filled 1 queue"),
    ({"all_queues": {"overdue_s": 3_700.0}}, "degraded", "overdue by 1:01:40"),
    ({"tenants_blocked": 1}, "degraded", "1 tenant cannot publish"),
    ({"clock_ahead_s": 365 * 86_400.0}, "degraded", "by 365 days"),
]


def test_past_restarts_leave_a_cluster_healthy() -> None:
    assert health(STATUS) == ("healthy", [])
    assert summary(STATUS).startswith("HEALTHY  2 of 2 workers ready, up 0:01:01")
    assert "fallback events    1,234" in summary(STATUS)


@pytest.mark.parametrize(("change", "verdict", "reason"), PROBLEMS + DELIVERY_PROBLEMS)
def test_verdict_and_its_reason_come_first(change: dict[str, Any], verdict: str, reason: str) -> None:
    first, second, *_ = summary(STATUS | change).splitlines()
    assert first.startswith(verdict.upper()) and reason in second


def test_many_workers_and_problems_fit_one_screen(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    status = dict(STATUS)
    for change, _, _ in PROBLEMS + DELIVERY_PROBLEMS:
        status |= change
        lines = summary(status).splitlines()
        assert len(lines) < 24 and max(map(len, lines)) <= 80
        assert any("starting  " in line for line in lines), "the unhealthy worker is listed"
