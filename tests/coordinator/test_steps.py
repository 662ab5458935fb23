"""Work in steps can be ended from outside, and still cleans up."""

import contextlib

import pytest

from pubsub_cluster.base.errors import BusyError, PubSubError
from pubsub_cluster.coordinator.steps import guarded


def work():
    try:
        with contextlib.suppress(PubSubError):  # for its own errors
            yield from (1, 2)
    except Exception:
        yield "cleaning up"
        raise
    return "done"


def test_guarded_work_without_an_error_returns_its_result():
    def with_result():
        yield (yield from guarded(work(), lambda: None))

    assert list(with_result()) == [1, 2, "done"]


def test_guarded_work_cleans_up_and_cannot_swallow_the_error():
    steps = guarded(work(), iter([None, error := BusyError("out of order")]).__next__)
    assert [next(steps), next(steps)] == [1, "cleaning up"]
    with pytest.raises(BusyError) as raised:
        next(steps)
    assert raised.value is error
