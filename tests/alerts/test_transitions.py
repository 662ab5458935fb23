"""The rule for one alert, as short stories from ``docs/reference/alarms.md``."""

import pytest

from pubsub_cluster.alerts.transitions import (
    SECOND_US,
    Alarm,
    Alert,
    Happening,
    Now,
    Policy,
    Stored,
    is_legal,
    load,
    step,
    store,
)
from pubsub_cluster.protocol.queues import read_settings

CLEARED = {"notify_cleared": True}


@pytest.mark.parametrize(
    ("settings", "story"),
    [
        (
            {},
            "match:report miss_in_between match miss match:report edit match:report untested match:report",
        ),
        ({"cooldown_s": 4}, "match:report miss match miss match:report"),
        ({"cooldown_s": 2, "repeat": True}, "match:report match match:report"),
        ({"notify_once": True}, "match:report miss match edit match untested match"),
        (
            {"digest_s": 9, "cooldown_s": 9},
            "match:report match:replace miss:withdraw match:report edit:withdraw",
        ),
        (CLEARED, "match:report untested miss_that_clears:clear miss"),
        (CLEARED | {"hold_s": 9}, "match miss match timer:report match miss:clear match no_room:report"),
        (
            CLEARED | {"silence_s": 9},
            "match timer:report miss match:clear timer:report miss_that_clears:clear",
        ),
        ({"hold_s": 2, "event_time": True, "order_by": "t"}, "match match miss match match match:report"),
    ],
)
def test_each_happening_has_its_action(settings, story):
    """One happens each second."""
    policy, alert, stored = Policy.of(read_settings({"key": "k", **settings})), Alert(), Stored()
    for second, word in enumerate(story.upper().split(), 1):
        happening, _, expected = word.partition(":")
        now = Now(*[second * SECOND_US] * 3)
        alert, action = step(
            policy, load(policy, stored, alert.notification, now), Happening[happening], now, now.at_us
        )
        stored = store(policy, alert, now)
        assert action.name == (expected or "NOTHING"), second


def test_the_stored_values_of_the_states_stay():
    names = "RESTING LASTING UPDATED NONE OPEN HELD COOLING LISTENING"
    assert " ".join(Alarm(value).name for value in range(-3, 5)) == names


@pytest.mark.parametrize(
    ("stored", "has_notification", "has_note"),
    [
        (Stored(1, 0, Alarm.HELD, 5), False, False),
        (Stored(1, 0, Alarm.HELD, 5), True, True),
        (Stored(0, 5, Alarm.OPEN, 5), False, True),
        (Stored(1, 5, Alarm.RESTING, 5), False, False),
        (Stored(1, 0, Alarm.NONE, 5), False, False),
        (Stored(1, 0, 9, 5), False, False),
    ],
)
def test_illegal_states(stored, has_notification, has_note):
    assert not is_legal(stored, has_notification, has_note)
