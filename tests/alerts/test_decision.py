"""The decision for a whole batch equals the transitions applied event by event, without a coordinator."""

import random
from collections import defaultdict

import numpy as np
import pytest

from pubsub_cluster.alerts import decision
from pubsub_cluster.alerts.columns import NO_ALERTS, joined
from pubsub_cluster.alerts.decision import decide, decide_new
from pubsub_cluster.alerts.packing import Packs, pack, unpack
from pubsub_cluster.alerts.policies import Now, Policies
from pubsub_cluster.alerts.timeline import Offers, Timeline
from pubsub_cluster.alerts.transitions import (
    MODES,
    STATES,
    Action,
    Mode,
    Phase,
    State,
    mode_codes,
    on_end,
    on_match,
    state_codes,
)
from pubsub_cluster.protocol.queues import QueueSettings

NOW, RULES = Now(10**15, 10**16), range(1, 4)


def offers_of(events):
    event, rule = (
        np.array([(at, one) for at, (_, own) in enumerate(events) for one in own], int).reshape(-1, 2).T
    )
    keys = np.array([key for key, _ in events], np.uint64)
    return keys, Offers(event, (rule << 32).view(np.uint64), np.ones(len(rule), np.uint32), 0 * rule)


@pytest.mark.long
@pytest.mark.parametrize(
    "settings",
    [{}, {"cooldown_s": 5}, {"cooldown_s": 5, "repeat": True}, {"cooldown_s": 5, "hold_s": 0}, {"hold_s": 5}],
)
@pytest.mark.parametrize("seed", range(10))
def test_a_batch_gives_what_its_events_do_in_turn(settings, seed):
    policies = Policies({1: QueueSettings(key="k", notify_cleared=True, **settings)})
    draw, mode = (
        random.Random(seed),
        Mode(
            "cooldown_s" in settings,
            "repeat" in settings,
            False,
            "hold_s" in settings,
            bool(settings.get("hold_s")),
        ),
    )
    states, stored = defaultdict(lambda: State(Phase.NORMAL, False)), Packs()
    for _ in range(6):
        events = [
            (draw.randint(1, 3), draw.sample(RULES, draw.randrange(4))) for _ in range(draw.choice([1, 70]))
        ]
        expected = defaultdict(set)
        for at, (key, matched) in enumerate(events):
            for rule in RULES:
                action, states[key, rule] = (on_match if rule in matched else on_end)(mode, states[key, rule])
                expected[action].add((at, rule))
        known, (keys, offers) = unpack(stored), offers_of(events)
        gaps = (line := Timeline(known, keys, offers, policies, NOW, None)).gaps
        found = decide(line, gaps.start)
        reports = offers.event[found.is_notified], offers.rule[found.is_notified] >> np.uint64(32)
        cleared = gaps.events[gaps.start[found.cleared]], gaps.handle[found.cleared]
        assert set(zip(*reports, strict=True)) == expected[Action.REPORT]
        assert set(zip(*cleared, strict=True)) == expected[Action.CLEAR]
        stored = pack(joined([known.take(np.delete(np.arange(known.size), found.replaced)), found.after]))


@pytest.mark.parametrize("settings", [{}, {"cooldown_s": 5}, {"digest_s": 5}])
def test_the_shortcut_for_new_keys_gives_the_same(settings):
    def outcome(found):
        columns = *found.after, found.digested, found.was_waiting, found.is_told
        return found.is_notified.tolist(), sorted(zip(*columns, strict=True))

    arguments = (
        *offers_of([(7, [1, 2]), (5, []), (3, [2])]),
        Policies({1: QueueSettings(key="k", **settings)}),
        NOW,
    )
    line = Timeline(NO_ALERTS, *arguments, None)
    assert outcome(decide_new(*arguments)) == outcome(decide(line, line.gaps.start))


def test_codes_are_the_indices_of_states_and_modes():
    phase, is_cooling = np.array(STATES).T
    codes = state_codes(phase, is_cooling > 0)
    assert codes.tolist() == list(range(len(STATES)))
    assert mode_codes(*np.array(MODES).T).tolist() == list(range(len(MODES)))


def test_an_offer_and_its_gap_change_nothing_the_third_time_in_a_row():
    for step in decision._OFFER_AND_GAP.reshape(-1, len(STATES)):
        assert step[step[step]].tolist() == step[step].tolist()
