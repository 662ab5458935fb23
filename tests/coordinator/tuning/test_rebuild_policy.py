"""When the policy requests a new generation."""

import pytest

from pubsub_cluster.coordinator.tuning.rebuild_policy import DELTA_ROWS_MIN, RebuildPolicy


def built(rows: int, sample: int = 0) -> RebuildPolicy:
    """A policy whose current generation covers `rows` and was built on `sample` events."""
    policy = RebuildPolicy(retune_interval_s=30.0)
    policy.changed(rows, 0.0)
    policy.sample_count = sample
    policy.started()
    policy.published(rows, 0.0)
    return policy


def reason(policy: RebuildPolicy, now_s: float) -> str | None:
    """Why a generation should be built now, if nothing of the delta is removed."""
    return policy.reason(now_s, lambda row: policy.rows - row)


@pytest.fixture
def tiny_builds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pubsub_cluster.tuner.policy.BUILD_S_MIN", 0.0)


def test_no_rebuild_without_changes() -> None:
    assert reason(built(1_000), 1e6) is None
    assert reason(RebuildPolicy(30.0), 1e6) is None


@pytest.mark.usefixtures("tiny_builds")
def test_delta_is_folded_when_idle_costly_or_large() -> None:
    policy = built(10_000)
    policy.changed(10_000 + DELTA_ROWS_MIN, 10.0)
    assert reason(policy, 10.1) is None
    assert reason(policy, 11.0) == "delta at rest"
    for _ in range(50):
        policy.measured(100, 20)
    assert reason(policy, 10.1) == "costly delta"
    policy.build_s, policy.build_cpu_s = 60.0, 0.01
    assert reason(policy, 10.1) is None, "it has not cost as much as a build"
    for _ in range(451):
        policy.measured(100, 20)
    assert reason(policy, 10.2) is None, "as many may have come before a build is there"
    assert reason(policy, 70.1) == "costly delta"
    policy.changed(40_000, 10.0)
    assert reason(policy, 10.0) == "large delta"
    policy = built(100_000)
    policy.changed(199_999, 10.0)
    assert reason(policy, 10.0) is None, "no cost has been reported"
    policy.changed(200_000, 10.0)
    assert reason(policy, 10.0) == "large delta"
    policy = built(1_000_000)
    policy.changed(1_000_000 + DELTA_ROWS_MIN, 10.0)
    assert reason(policy, 1e6) is None, "a rebuild of a million rows for a few is not worth it"


@pytest.mark.usefixtures("tiny_builds")
def test_delta_of_short_lived_rows_is_not_folded() -> None:
    """A thousand rows arrive per second; a build takes 4 s, and each row lives for 3 s or an hour."""

    def reasons(stay_s: float, build_cpu_s: float) -> list[str | None]:
        policy = built(10_000)
        policy.build_s, policy.build_cpu_s = 4.0, build_cpu_s
        found = []
        for tick in range(1, 101):
            now_s = tick / 10
            policy.changed(10_000 + 100 * tick, now_s)
            policy.measured(100, 20)

            def live_from(row: int, now_s: float = now_s, policy: RebuildPolicy = policy) -> int:
                begun_s = max((row - 10_000) / 1_000, now_s - stay_s)
                return round(1_000 * max(now_s - begun_s, 0.0))

            found.append(policy.reason(now_s, live_from))
        return found

    borne = reasons(3.0, 1e-4)  # as much as five measured tasks cost
    assert set(borne[:39]) == {None}
    assert "costly delta" in borne[39:51], "but not for ever: a build may help in another way"
    stays = reasons(3_600.0, 1e-3)
    assert "costly delta" not in stays[:80], "not before there is twice what comes during a build"
    assert "costly delta" in stays[80:95]


def test_dead_rows_trigger_a_rebuild() -> None:
    policy = built(10_000)
    policy.changed(10_000, 1.0, removed=900)
    assert reason(policy, 100.0) is None
    policy.changed(10_000, 1.0, removed=100)
    assert reason(policy, 100.0) == "dead rows"
    policy.started()
    assert reason(policy, 100.0) is None


def test_dead_rows_are_reclaimed_when_numerous_or_idle() -> None:
    policy = built(30_000)
    policy.changed(30_000, 10.0, dead_rows=9_000)
    assert reason(policy, 10.1) is None
    assert reason(policy, 13.0) == "dead rows to reclaim"
    policy.changed(30_000, 10.0, dead_rows=10_000)
    assert reason(policy, 10.1) == "dead rows to reclaim"
    policy.reclaim_from_s = 20.0  # the last try failed
    assert not policy.reclaims(19.0) and policy.reclaims(20.0)
    policy.changed(1_000, 10.0, dead_rows=1)
    assert not policy.reclaims(100.0), "not worth a copy"
    policy.asked = True
    assert policy.reclaims(100.0)


def test_statistics_are_refreshed_while_events_arrive() -> None:
    policy = built(1_000, sample=0)
    policy.sample_count = 500
    policy.measured(1_000_000, 0)
    assert reason(policy, 29.0) is None
    assert reason(policy, 31.0) == "better statistics"
    policy.samples_count = False
    assert reason(policy, 31.0) is None, "tables are chosen by imported statistics"
    policy.samples_count = True
    policy = built(1_000, sample=2_048)
    policy.sampled_since_build = 2_000
    policy.measured(1_000_000, 0)
    assert reason(policy, 31.0) is None
    policy.sampled_since_build = 2_048
    assert reason(policy, 31.0) == "new statistics"
    policy.build_s = 10.0
    assert reason(policy, 31.0) is None, "building takes at most a share of the time"
    assert reason(policy, 201.0) == "new statistics"


@pytest.mark.long
@pytest.mark.parametrize("task_us", [50, 800, 20_000])
def test_builds_for_statistics_take_a_fraction_of_matching_time(task_us: int) -> None:
    policy, build_count = built(100_000, sample=1), 0
    policy.build_s = policy.build_cpu_s = 3.0
    for second in range(1, 3_600):
        for _ in range(10):
            policy.measured(task_us, 0)
        policy.sample_count = min(10 * second, 2_048)
        policy.sampled_since_build += 10
        if reason(policy, second):
            build_count += 1
            policy.started()
            policy.published(policy.rows, second)
        assert 3.0 * build_count <= 10 * second * task_us / 1e6 / 4
    assert bool(build_count) == (task_us > 50)


@pytest.mark.parametrize(
    ("delta_us", "task_count", "expected"),
    [(30_000, 20, "costly delta"), (80, 50_000, None), (9_000_000, 1, None)],
    ids=["costly", "cheap", "one stall"],
)
def test_a_few_rows_are_indexed_for_their_cost(delta_us: int, task_count: int, expected: str | None) -> None:
    policy = RebuildPolicy(30.0)
    policy.changed(50, 0.0)
    for _ in range(task_count):
        policy.measured(10, delta_us)
    assert reason(policy, 10.0) == expected


def test_requested_rebuild_is_due_at_once() -> None:
    policy = built(1_000)
    policy.asked = True
    assert reason(policy, 0.0) == "asked for"


def test_a_load_that_pauses_between_its_pages_is_built_once_per_doubling_and_at_its_end() -> None:
    policy, builds = RebuildPolicy(retune_interval_s=30.0), []
    for second in range(1_000, 1_900):
        if second % 8 < 4 and policy.rows < 1_000_000:  # the client takes four seconds to make a page
            policy.changed(policy.rows + 2_500, second)
        if reason(policy, second + 0.9):
            builds.append(policy.rows)
            policy.started()
            policy.build_cpu_s = 0.5 + policy.rows / 30_000
            policy.published(policy.rows, second)
    assert builds[-1] == 1_000_000 and sum(builds) <= 3_000_000
