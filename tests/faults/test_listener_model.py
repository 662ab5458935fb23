"""The listener model finds planted errors."""

import pytest
from listener_model import ListenerModel

from pubsub_cluster.client.notifications import Notification


def note(sequence, dropped=0):
    return Notification("o", "p", "b", sequence, (), (), {}, sequence, dropped)


@pytest.mark.parametrize(
    ("live", "durable", "interruptions", "restarts", "is_remote", "expected"),
    [
        ([note(0), note(1)], [note(0), note(1)], 0, 0, False, None),
        ([note(0), note(3, 2)], [note(0), note(1)], 0, 0, True, None),
        ([note(5), note(0)], [note(0), note(1)], 1, 1, False, None),
        ([note(0), note(2)], [note(0), note(1)], 0, 0, True, "not told of a gap"),
        ([note(0), note(3, 2)], [note(0), note(1)], 0, 0, False, "losses on a local connection"),
        ([note(5), note(0)], [note(0), note(1)], 1, 0, True, "1 interruptions"),
        ([], [note(0)], 0, 0, False, "never came"),
        ([], [note(0), note(1, 1)], 0, 0, False, "lost something"),
    ],
)
def test_only_unreported_or_avoidable_losses_are_violations(
    live, durable, interruptions, restarts, is_remote, expected
):
    violations = []
    model = ListenerModel(violations.append)
    model.answered("p", "b", [0, 1])
    for one in live:
        model.live(one, interruptions)
    for one in durable:
        model.durable(one)
    model.finish(interruptions, restarts, is_remote)
    assert [expected in violation for violation in violations] == ([] if expected is None else [True])
