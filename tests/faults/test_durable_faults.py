"""A short run that kills a coordinator and a durable receiver and loses nothing."""

from __future__ import annotations

import pytest
from durable import run

pytestmark = pytest.mark.cluster


def test_kills_lose_no_acknowledged_notification() -> None:
    outcome = run(
        seed=1,
        coordinators=1,
        receivers=1,
        publishers=1,
        pairs=[("ann", "one")],
        first_point="outbox.report",
        starts_killed=0.0,
    )
    assert not outcome.violations, outcome.line()
    assert outcome.kills["coordinator"] >= 1 and outcome.kills["receiver"] == 1
    assert outcome.counts["notifications"] > 0 and outcome.counts["batches answered"] > 0
