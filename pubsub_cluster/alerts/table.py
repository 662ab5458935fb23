"""Tabulates `transitions.step` for a policy with `event_time`, so that a kernel can apply it.

Such an alert has a few states and two timers, of which `step` knows only what `timers_at` says. So the table
comes from calling `step` with an example of each case, and this module knows nothing of the rule itself.
"""

from itertools import product

import numpy as np
from msgspec.structs import replace

from pubsub_cluster.alerts.transitions import Alert, Happening, Now, Policy, minds_misses, step
from pubsub_cluster.base.arrays import I8

MATCH, END, EXPIRY = 0, 4, 5
"""The cases. A match has four: add 1 if the cooldown goes on, and 2 if the wait is over."""
NEXT_STATE, ACTION, RESETS_SINCE, RESETS_TOLD, MINDS_MISSES = range(5)
"""The fields. A timer is reset to the time of the event. The last field is about the next state."""
_NOW_US, _PERIOD_US, _RECENTLY_US, _LONG_AGO_US = 100, 10, 95, 50


def table_of(policy: Policy) -> I8:
    """Return the fields by state and case. State 0 is that of a new alert."""
    policy = replace(
        policy, cooldown_us=_PERIOD_US * bool(policy.cooldown_us), hold_us=_PERIOD_US * bool(policy.hold_us)
    )
    cases = [(Happening.MATCH, *timers) for timers in product((False, True), (False, True))]
    cases += [(Happening.MISS_THAT_CLEARS, False, True), (Happening.EXPIRY, False, True)]
    states, rows = [Alert()], []
    for state in states:  # it grows
        for happening, has_lasted, is_cooling in cases:
            since_us = _LONG_AGO_US if has_lasted else _RECENTLY_US
            told_us = state.told_us * (_RECENTLY_US if is_cooling else _LONG_AGO_US)
            before = replace(state, since_us=since_us, told_us=told_us)
            after, action = step(policy, before, happening, Now(_NOW_US, _NOW_US), _NOW_US)
            reached = replace(after, since_us=0, reported_us=0, told_us=int(after.told_us != 0))
            if reached not in states:
                states.append(reached)
            resets = after.since_us == _NOW_US, after.told_us == _NOW_US
            rows.append((states.index(reached), action, *resets, minds_misses(policy, after)))
    return np.array(rows, np.int64).reshape(len(states), len(cases), -1)
