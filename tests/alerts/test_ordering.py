"""Which events `order_by` takes for late."""

import random
from datetime import UTC, datetime

import numpy as np
import pytest

from pubsub_cluster.alerts.ordering import NO_RANK, NO_SCALE, find_late, positions_of, times_s

NOW_S = 1_800_000_000  # 2027-01-15 08:00 UTC


def is_late(value, newest):
    (scale, rank), (other_scale, other_rank) = (positions_of([one], NOW_S * 10**6) for one in (value, newest))
    return bool(scale == other_scale != NO_SCALE and rank < other_rank)


@pytest.mark.parametrize(
    "ascending",
    [
        [-(2**40), -1.5, -1, 0, 0.25, 1, "2", 2.5, "10", NOW_S - 0.5, NOW_S, NOW_S + 60],
        [NOW_S * 10**9 - 2, NOW_S * 10**9 - 1, str(NOW_S * 10**9)],
        [2**63 - 2, 2**63 - 1],
        ["2026-03-01", "2026-03-01T10:00+02:00", "2026-03-01 09:00:00", "2026-03-01 09:00:00.5 UTC"],
        ["2026-03-01t09:00:00z", datetime(2026, 3, 2, tzinfo=UTC), "2027-01-15T08:04:00Z"],
    ],
)
def test_only_an_older_value_is_late(ascending):
    for at, value in enumerate(ascending):
        assert [is_late(value, one) for one in ascending] == [other > at for other in range(len(ascending))]


@pytest.mark.parametrize("unit", [1, 10**3, 10**6, 10**9])
@pytest.mark.parametrize("wrong_s", [NOW_S + 3_600, 2**32 - 1, NOW_S * 1_000])
def test_a_number_from_the_future_makes_no_present_one_late(unit, wrong_s):
    assert not is_late(NOW_S * unit, wrong_s * unit)


def test_other_values_have_no_position():
    values = [
        None,
        True,
        "",
        "soon",
        "2027-01-15T08:06:00Z",
        "9999-12-31",
        float("nan"),
        float("inf"),
        2**63,
        {},
        "9" * 5_000,
    ]
    assert not positions_of(values, NOW_S * 10**6).scale.any()


@pytest.mark.parametrize("seed", range(20))
def test_a_batch_gives_what_its_events_do_in_turn(seed):
    draw = random.Random(seed)
    series = [0, 1, 2, *draw.choices(range(3), k=seed)]
    ranks, newest = draw.choices(range(-4, 5), k=len(series)), [NO_RANK, 0, 3]
    found, after = find_late(*map(np.array, (series, ranks, newest)))
    for own, rank, was_late in zip(series, ranks, found, strict=True):
        assert was_late == (rank < newest[own])
        newest[own] = max(newest[own], rank)
    assert after.tolist() == newest


def test_times_have_the_same_second_in_every_form():
    at_s = NOW_S - 3_600
    times = ["2027-01-15T07:00:00.9Z", at_s, at_s + 0.5, str(at_s), *[at_s * 10**n + 7 for n in (3, 6, 9)]]
    others = [None, 0, -at_s, 7, 20270115, 20270115070000, NOW_S + 3_600, at_s * 100, "2027-02-01"]
    found = times_s(*positions_of(times + others, NOW_S * 10**6)).tolist()
    assert found == [at_s] * len(times) + [NO_RANK] * len(others)
