"""Work in steps can be ended from outside, and still cleans up."""

import pytest

from pubsub_cluster.coordinator.steps import guarded


@pytest.mark.parametrize(
    ("errors", "expected"), [([None] * 3, [1, 2, "done"]), ([None, KeyError()], [1, 3, 4, "ended"])]
)
def test_guarded_work_gets_the_first_error(errors, expected):
    def work():
        try:
            yield from (1, 2)
        except KeyError:
            yield from (3, 4)
            return "ended"
        return "done"

    def with_result():
        yield (yield from guarded(work(), iter(errors).__next__))

    assert list(with_result()) == expected
