"""Which small publications wait for others."""

import pytest

from pubsub_cluster.coordinator.events.linger import LINGER_S, Linger


def goes(linger, name, waiting_count, now_s, pause_s=0.001, tenant="shop"):
    linger.committed(name, now_s - pause_s)
    linger.added(name, tenant, waiting_count, now_s)
    return linger.is_over(now_s)


@pytest.fixture
def linger():
    """Three publishers are eager, and the first of them waits."""
    linger = Linger()
    assert all(goes(linger, name, count, 1.0) for count, name in enumerate("abc", 1))
    assert not goes(linger, "a", 1, 1.005)
    return linger


def test_the_wait_ends_with_the_last_publisher(linger):
    assert [goes(linger, "b", 2, 1.006), goes(linger, "c", 3, 1.006)] == [False, True]


def test_the_wait_has_a_limit_and_those_who_have_left_are_forgotten(linger):
    assert linger.wait_s(1.005) == pytest.approx(LINGER_S) and linger.is_over(1.005 + LINGER_S)
    assert goes(linger, "a", 1, 1.1)


@pytest.mark.parametrize("other", [{"pause_s": 0.05}, {"tenant": "other"}])
def test_a_paced_publisher_and_another_tenant_do_not_wait(linger, other):
    assert goes(linger, "d", 2, 1.006, **other)
