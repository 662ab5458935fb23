"""Exponential backoff."""

from pubsub_cluster.base.backoff import backoff_s


def test_pause_doubles_up_to_the_maximum():
    assert [backoff_s(failures, 0.5, 3.0) for failures in range(6)] == [0.5, 0.5, 1.0, 2.0, 3.0, 3.0]


def test_many_failures_do_not_overflow():
    assert backoff_s(100_000, 0.5, 3.0) == 3.0
