"""Short runs that kill cluster processes under load and check every answer."""

import pytest
from disturber import BLACK_HOLE, CONTENTION, PAUSE, RESET, STALL
from killer import COORDINATOR, TUNER, WORKER
from run import run

pytestmark = pytest.mark.cluster


@pytest.mark.slow
def test_few_kills_violate_no_guarantee() -> None:
    outcome = run(
        seed=1,
        kills={WORKER: 2, TUNER: 1, COORDINATOR: 1},
        publishers=1,
        churners=1,
        with_resizes=False,
        with_restores=False,
    )
    assert not outcome.violations, outcome.line()
    assert outcome.kills.total() >= 4
    assert outcome.counts["batches answered"] > 10
    assert outcome.counts["shared reads"] > 0
    assert outcome.counts["changes acknowledged"] > 100
    assert outcome.counts["notifications judged"] > 0


def test_mixed_faults_lose_nothing_silently() -> None:
    outcome = run(seed=1, kills=30, shards=1, with_resizes=False, with_restores=False, is_mixed=True)
    assert not outcome.violations, outcome.line()
    assert outcome.kills[COORDINATOR] and outcome.counts["durable notifications"]
    assert all(outcome.counts[kind] for kind in (RESET, STALL, BLACK_HOLE, PAUSE, CONTENTION))
