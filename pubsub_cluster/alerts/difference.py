"""Says which stored alerts a batch leaves as they are, so that the decision need not see them.

A price tick may match thousands of thresholds, of which a few differ from the tick before.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_ALARM, OPEN, Alerts, Mask
from pubsub_cluster.alerts.policies import Now, Policies
from pubsub_cluster.alerts.transitions import MATCH, Action, state_codes


class AtRest(NamedTuple):
    """Which alerts stay as they are if all events of their key match, and which if none does."""

    if_matched: Mask
    if_unmatched: Mask


def at_rest(alerts: Alerts, policies: Policies, now: Now) -> AtRest:
    """Judge alerts of keys, none of which may have a notification that is still in or out of a digest."""
    slots = policies.slots(alerts.queue)
    is_matching, is_cooling = (
        policies.is_matching(alerts, slots, now.at_us),
        policies.is_cooling(alerts, slots, now),
    )
    is_cooling &= ~policies.has_event_time[slots]  # such a cooldown may end at any event
    only_cools = is_cooling & (alerts.seen == 0) & (alerts.alarm == NO_ALARM)
    only_cools &= ~is_matching
    is_reported = is_matching & (is_cooling | (alerts.told == 0))
    is_reported &= alerts.alarm == OPEN * policies.notifies_cleared[slots]
    is_reported &= policies.seen_again(alerts, slots, now) == alerts.seen
    is_reported &= ~policies.listens[slots]  # a match ends a silence
    mode = policies.modes(slots, np.ones(alerts.size, np.bool_))
    action = MATCH.action[mode, state_codes(is_matching.view(np.int8), is_cooling)]
    return AtRest(
        (only_cools | is_reported) & (action == Action.NOTHING.value),
        only_cools | (is_reported & policies.notifies_once[slots]),
    )
