"""Matching pays for builds."""

import pytest

from pubsub_cluster.tuner import policy


def calls_until_build(rule: policy.BuildPolicy, version: int, total_s: float, delta_s: float) -> int | None:
    """After a build of 1 s and calls of 10 ms, count the calls of this cost that lead to the next build."""
    rule.built(2_000, 100_000, 1.0)
    rule.sample_count = 4_000
    for first_s in [30.0, *[0.01] * (policy.WINDOW_CALLS - 1)]:  # the first call compiles
        rule.timed(100, first_s, first_s - 0.01)
    for calls in range(10_000):
        if rule.reason_in_process(version - 1, lambda: 0.0):
            return calls
        rule.timed(100, total_s, delta_s)
    return None


@pytest.mark.parametrize(
    ("version", "total_s", "delta_s", "calls"),
    [
        pytest.param(1, 0.014, 0, None, id="noise"),
        pytest.param(2, 0.01, 0, 5_000, id="cheap change"),
        pytest.param(2, 0.014, 0.004, 500, id="costly new rows"),
        pytest.param(2, 0.025, 0, 200, id="slower after a change"),
        pytest.param(25_001, 0.01, 0, 0, id="many changes"),
    ],
)
def test_index_is_rebuilt_only_when_it_pays_off(
    version: int, total_s: float, delta_s: float, calls: int | None
) -> None:
    assert calls_until_build(policy.BuildPolicy(), version, total_s, delta_s) == pytest.approx(calls, abs=10)


def test_slower_events_alone_lead_to_ever_rarer_builds() -> None:
    rule = policy.BuildPolicy()
    assert [calls_until_build(rule, 1, 0.115, 0) for _ in range(3)] == pytest.approx([80, 320, 1_280], abs=10)


def test_the_first_sample_waits_until_matching_has_cost_a_build() -> None:
    rule = policy.BuildPolicy()
    rule.built(1, 100_000, 1.0)
    rule.sample_count = 2_000
    due = []
    for _ in range(120):
        due.append(rule.has_better_statistics())
        rule.timed(1_000, 0.01, 0)
    assert 100 <= due.index(True) <= 100 + policy.WINDOW_CALLS


def test_slow_calls_do_not_wait_for_a_full_window() -> None:
    rule = policy.BuildPolicy(build_cpu_s=1.0, sample_count=2_000)
    for _ in range(3):
        assert not rule.has_better_statistics()
        rule.timed(16_000, 5.0, 0)
    assert rule.has_better_statistics()


@pytest.mark.parametrize(("sampled", "matched_s", "is_due"), [(4, 99, False), (64, 3, False), (64, 4, True)])
def test_a_small_sample_has_to_pay_more(sampled: int, matched_s: float, is_due: bool) -> None:
    rule = policy.BuildPolicy(
        build_cpu_s=1.0, built_sample_count=1, sample_count=sampled, matched_s=matched_s
    )
    assert rule.has_better_statistics() == is_due
