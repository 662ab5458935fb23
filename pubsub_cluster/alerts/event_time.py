"""Lets time pass between the offers of alerts whose queues have `event_time`.

Whether an offer is reported then depends on when the alarm and the cooldown began, so no table of states can
be composed in advance, and the offers are walked one by one.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import UNKNOWN_TIME, Mask
from pubsub_cluster.alerts.timeline import Timeline
from pubsub_cluster.alerts.transitions import END, MATCH, STATES, Action, Codes, ModeCodes, Phase
from pubsub_cluster.base.arrays import I8

_ACTION, _MATCHED, _ENDED = MATCH.action.tolist(), MATCH.state.tolist(), END.state.tolist()
_CODES: dict[tuple[Phase, bool], int] = {state: code for code, state in enumerate(STATES)}
_NORMAL, _PENDING, _DUE, _REPORT = Phase.NORMAL, Phase.PENDING, Phase.DUE, Action.REPORT.value


class Walked(NamedTuple):
    """The indices of some alerts, and when their latest alarms and cooldowns began."""

    alert: I8
    since: I8
    told: I8


def walk(line: Timeline, times_us: I8, mode: ModeCodes, has_ended: Mask, states: Codes) -> Walked:
    """Correct the `states` that the offers of such alerts meet. The arrays are in `Timeline.order`."""
    policies, before = line.policies, line.before
    is_walked = policies.has_event_time[line.slots[: len(line.heads)]]
    alert, offer = is_walked.nonzero()[0], is_walked[line.alert].nonzero()[0]
    offers = zip(times_us[offer].tolist(), has_ended[offer].tolist(), strict=True)
    heads, slots = line.heads[alert], line.slots[alert]
    columns = (
        line.tails[alert] - heads + 1,
        mode[heads],
        states[heads],
        np.where(before.alarm[alert], before.since[alert], UNKNOWN_TIME),
        before.told[alert],
        policies.hold_us[slots],
        policies.cooldown_us[slots],
    )
    met, began = [], []
    for count, own, state, since, told, hold_us, cooldown_us in np.column_stack(columns).tolist():
        for _ in range(count):
            time_us, ends = next(offers)
            phase, is_cooling = STATES[state]
            # A clock that has stepped back ends the cooldown, and begins the wait again.
            is_cooling = is_cooling and told <= time_us < told + cooldown_us
            if phase is _NORMAL or (phase >= _PENDING and time_us < since):
                since = time_us
            if phase is _PENDING and time_us - since >= hold_us and not is_cooling:
                phase = _DUE
            met.append(state := _CODES[phase, is_cooling])
            if _ACTION[own][state] == _REPORT:
                told = time_us or -1  # 0 stands for no cooldown
            state = _MATCHED[own][state]
            if ends:
                state = _ENDED[own][state]
        began.append((since, told))
    states[offer] = met
    return Walked(alert, *np.array(began, np.int64).reshape(-1, 2).T)
