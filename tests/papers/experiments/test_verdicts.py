"""Noise, labelled causes and the check that a mechanism ran."""

import itertools

import pytest

from pubsub_cluster.papers.common.experiments.mechanisms import MechanismIdle, check_mechanisms
from pubsub_cluster.papers.common.experiments.noise import reviewed
from pubsub_cluster.papers.common.experiments.outcome import Lines, Verdict, decided
from pubsub_cluster.papers.common.measuring import rounds


def twice_as_much(lines: Lines) -> list[Verdict]:
    return [decided(column, lines[0][column] >= 2 * lines[1][column], "") for column in list(lines[0])[:-1]]


@pytest.mark.parametrize(
    ("ratio", "noise", "timed", "counted"),
    [
        (1.6, 0.1, "fails", "fails"),
        (1.6, 0.2, "inconclusive", "fails"),
        (1.9, 0.1, "inconclusive", "fails"),
        (2.1, 0.1, "inconclusive", "holds"),
        (2.1, 0.02, "holds", "holds"),
        (2.5, 0.1, "holds", "holds"),
    ],
)
def test_only_times_within_their_noise_of_a_threshold_are_inconclusive(ratio, noise, timed, counted):
    lines = [{"us per event": value, "checks": value, "noise": noise} for value in (ratio, 1.0)]
    assert [one.verdict for one in reviewed(twice_as_much(lines), lines, twice_as_much)] == [timed, counted]


def test_noise_does_not_excuse_a_failed_untimed_condition() -> None:
    failed = [decided("us", False, "")]
    assert reviewed(failed, [{"us": 2.1, "noise": 0.1}, {"us": 1.0}], twice_as_much) == failed


def test_a_slow_round_changes_neither_a_ratio_nor_the_noise(monkeypatch):
    monkeypatch.setattr(rounds, "_deviations", [])
    times = rounds.typical({"a": [1, 3, 2], "b": [2, 6, 4]})
    assert times == pytest.approx({"a": 2, "b": 4}) and rounds.noise() == 0
    monkeypatch.setattr(rounds, "_deviations", [])
    # The medians are equal, although b takes longer in most rounds.
    times = rounds.typical({"a": [1, 2, 3], "b": [1.5, 2, 4.5]})
    assert times["b"] / times["a"] == pytest.approx(1.5) and rounds.noise() > 0


@pytest.mark.parametrize(("controls", "kept"), [([True, False, True], [0, 2]), ([False] * 4, [2, 3])])
def test_a_round_whose_control_disagrees_is_repeated(monkeypatch, controls, kept):
    monkeypatch.setattr(rounds, "_control_agrees", iter(controls).__next__)
    assert rounds.in_rounds({"a": itertools.count().__next__}, 2) == {"a": kept}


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
