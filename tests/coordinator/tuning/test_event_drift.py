"""Expensive events get a new sample and a build, without waiting for the periodic one."""

from collections.abc import Callable

from pubsub_cluster.coordinator.tuning.layout_reports import LayoutReports
from pubsub_cluster.coordinator.tuning.rebuild_policy import RebuildPolicy
from pubsub_cluster.coordinator.tuning.tuner_state import TunerState
from pubsub_cluster.shm.segments.owner import Owner
from pubsub_cluster.tuner.messages import SampleTaken
from pubsub_cluster.workers.messages import Observed

SAMPLE = 2_048
CONSTANTS = {"probe_ns": 10.0, "cluster_ns": 20.0, "entry_ns": 1.0}
SUMMARY = {"generation": 1, "constants": CONSTANTS, "expected_cost_per_event": 200.0}


def builds(candidates: Callable[[int], int], samples_count: bool = True) -> list[int]:
    """Return the seconds at which builds start, given the candidates per event in each of 100 seconds."""
    policy = RebuildPolicy(30.0, base_rows=1_000, rows=1_000, build_s=10.0, samples_count=samples_count)
    policy.sample_count = policy.built_sample_count = SAMPLE
    tuner, reports, found = TunerState(Owner("test", 1, 1), policy, ready=True), LayoutReports(), []
    for second in range(100):
        policy.measured(10_000, 0)
        reports.observed(0, Observed(1, 1, [0, 0, candidates(second)]))
        tuner.observed(reports.cost_ratio(SUMMARY), second)
        for now_s in (second + tenth / 10 for tenth in range(10)):
            if tuner.wants_sample(1_000, now_s):
                tuner.lend(0, now_s)
                tuner.taken_back(SampleTaken(0, 128, SAMPLE))
        if policy.reason(second, lambda _: 0):
            found.append(second)
            policy.started()
            policy.published(1_000, second)
    return found


def test_drift_gets_one_build_once_the_sample_is_new_even_if_that_does_not_help() -> None:
    assert builds(lambda second: 200 if second < 40 else 2_000) == [43]


def test_model_errors_and_bursts_are_not_drift() -> None:
    assert builds(lambda _: 2_000) == []
    assert builds(lambda second: 2_000 if second % 10 >= 8 else 200) == []


def test_repeated_drift_respects_the_retune_interval() -> None:
    assert builds(lambda second: 200 if second < 40 else 2_000 if second < 50 else 20_000) == [43, 76]


def test_imported_statistics_are_left_alone() -> None:
    assert builds(lambda second: 200 if second < 40 else 2_000, samples_count=False) == []
