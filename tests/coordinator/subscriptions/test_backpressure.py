"""Backpressure on changes, against a simulated cluster."""

from collections.abc import Callable

import pytest

from pubsub_cluster.coordinator.subscriptions.backpressure import RELEASE_S, SHARE_MIN, Backpressure

STEP_S = 0.001


class Simulation:
    """Each step answers a publication, and runs a slice of changes if one is allowed."""

    def __init__(self) -> None:
        self.control, self.now_s = Backpressure(), 0.0

    def run(self, seconds: float, latency_s: Callable[[float], float], has_changes: bool = True) -> float:
        """Return the share of time that changes got; `latency_s` is given their recent share."""
        worked_s = recent = 0.0
        for _ in range(round(seconds / STEP_S)):
            works = has_changes and self.control.rest_s(self.now_s) < STEP_S / 2
            self.now_s += STEP_S
            recent += 0.02 * (works - recent)
            if works:
                worked_s += STEP_S
                self.control.worked(STEP_S, self.now_s)
            self.control.answered(latency_s(recent), self.now_s)
        return worked_s / seconds


@pytest.mark.parametrize("spare", [0.15, 0.4])
def test_changes_settle_below_the_spare_capacity(spare: float) -> None:
    assert spare / 3 < Simulation().run(20, lambda share: 0.05 if share > spare else 0.002) < spare


def test_changes_keep_flowing_however_late_events_are() -> None:
    cluster = Simulation()
    cluster.run(1, lambda _: 5.0)
    assert cluster.run(5, lambda _: 5.0) == pytest.approx(SHARE_MIN, rel=0.1)
    assert cluster.control.share(cluster.now_s + 2 * RELEASE_S) == 1, "publishing has stopped"


@pytest.mark.parametrize(("seconds", "has_changes"), [(5, False), (40, True)])
def test_batches_that_are_always_slow_do_not_hold_changes_back(seconds: float, has_changes: bool) -> None:
    cluster = Simulation()
    cluster.run(seconds, lambda _: 0.1, has_changes)
    assert cluster.run(2, lambda _: 0.1) == pytest.approx(1)


def test_delays_during_a_backlog_do_not_raise_the_baseline() -> None:
    cluster = Simulation()
    cluster.control = Backpressure(has_backlog=lambda: True)
    cluster.run(5, lambda _: 0.1, has_changes=False)
    assert cluster.control.share(cluster.now_s) == SHARE_MIN
