"""Measured delivery costs are complete, positive and reported to the parent process."""

from __future__ import annotations

import math

import pytest

from pubsub_cluster.coordinator.delivery.multicast import calibration_process
from pubsub_cluster.coordinator.delivery.multicast.distribution import DeliveryCosts
from pubsub_cluster.system.entry_points import DELIVERY_MEASURE_MODULE
from pubsub_cluster.tuner.model.constants import Measurement


def test_all_delivery_costs_are_measured() -> None:
    found = calibration_process.measure_costs(messages=4, repetitions=1)
    assert all(math.isfinite(cost) and cost > 0.0 for cost in found)


@pytest.mark.long
def test_calibration_process_reports_the_costs() -> None:
    assert calibration_process.__name__ == DELIVERY_MEASURE_MODULE
    made = Measurement(DELIVERY_MEASURE_MODULE)
    assert made.is_done(wait_s=60.0)
    assert DeliveryCosts(**made.values())


def test_calibration_that_cannot_run_reports_no_costs() -> None:
    made = Measurement("pubsub_cluster.nothing.of.that.name")
    assert made.is_done(wait_s=60.0) and made.values() == {}
