"""Noise, labelled causes and the check that a mechanism ran."""

from __future__ import annotations

import pytest

from pubsub_cluster.papers.common.experiments.mechanisms import MechanismIdle, check_mechanisms
from pubsub_cluster.papers.common.experiments.noise import reviewed
from pubsub_cluster.papers.common.experiments.outcome import Lines, Verdict, decided


def twice_as_much(lines: Lines) -> list[Verdict]:
    return [decided(column, lines[0][column] >= 2 * lines[1][column], "") for column in lines[0]]


@pytest.mark.parametrize(
    ("ratio", "timed", "counted"),
    [
        (1.6, "fails", "fails"),
        (1.9, "inconclusive", "fails"),
        (2.1, "inconclusive", "holds"),
        (2.5, "holds", "holds"),
    ],
)
def test_only_times_near_a_threshold_are_inconclusive(ratio: float, timed: str, counted: str) -> None:
    lines = [{"us per event": value, "checks": value} for value in (ratio, 1.0)]
    assert [one.verdict for one in reviewed(twice_as_much(lines), lines, twice_as_much)] == [timed, counted]


def test_noise_does_not_excuse_a_failed_untimed_condition() -> None:
    failed = [decided("us", False, "")]
    assert reviewed(failed, [{"us": 2.1}, {"us": 1.0}], twice_as_much) == failed


def test_a_cause_is_a_conjecture_unless_it_was_measured() -> None:
    assert (
        decided("x", False, "", "caches", measured="3 tables").why
        == "Measured: 3 tables. Conjecture: caches."
    )


def test_a_drift_without_maintenance_is_refused() -> None:
    lines = [
        {"strategy": "dynamic", "tables created": 0, "moves": 0},
        {"strategy": "other", "tables created": 1, "moves": 1},
    ]
    with pytest.raises(MechanismIdle, match="tables created"):
        check_mechanisms("rr4089-4b", lines)
