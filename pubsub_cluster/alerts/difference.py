"""Finds the stored alerts that a batch leaves as they are, so that the decision need not see them.

A price tick may match thousands of thresholds, of which a few differ from the tick before. The others are
reported already, and stay so. Leaving nothing out is always right.
"""

from __future__ import annotations

import functools
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.decision import outcome_of
from pubsub_cluster.alerts.policies import Policies
from pubsub_cluster.alerts.transitions import (
    SECOND_US,
    Alarm,
    Digest,
    Happening,
    Now,
    Policy,
    Stored,
    is_recent,
    is_running,
    load,
    minds_misses,
    store,
)
from pubsub_cluster.base.grouping import distinct


class AtRest(NamedTuple):
    """Which alerts stay as they are if all events of their key match, and which if none does."""

    if_matched: Mask
    if_unmatched: Mask


def at_rest(alerts: Alerts, policies: Policies, now: Now) -> AtRest:
    """Judge alerts whose notifications are in no digest.

    While none of its times runs out, an alert behaves like one that was stored a moment ago. So the rule is
    asked about one such alert of each kind.
    """
    has_seen, has_told = alerts.seen != 0, alerts.told != 0
    cooldown_us = policies.column("cooldown_us")[policies.slots(alerts.queue)]
    is_fresh = (~has_seen | is_recent(alerts.seen, now)) & (
        ~has_told | is_running(alerts.told, cooldown_us, now)
    )
    kinds = (alerts.queue.astype(np.int64) << 8 | alerts.alarm.view(np.uint8)) << 2 | 2 * has_seen | has_told
    present = distinct(kinds)
    answers = [
        _rests(policies.of(kind >> 10), kind >> 2 & 0xFF, bool(kind & 2), bool(kind & 1))
        for kind in present.tolist()
    ]
    return AtRest(
        *(np.array(answers, np.bool_).reshape(-1, 2).T.take(present.searchsorted(kinds), 1) & is_fresh)
    )


@functools.lru_cache(1_024)
def _rests(policy: Policy, alarm: int, has_seen: bool, has_told: bool) -> tuple[bool, bool]:
    if alarm not in (Alarm.NONE, Alarm.OPEN) or (has_told and policy.has_event_time):
        return False, False  # these depend on each event's content or time
    now = Now(SECOND_US, SECOND_US)
    stored = Stored(int(has_seen), has_told * now.at_us, alarm)
    alert = load(policy, stored, Digest.NONE, now)
    matched = outcome_of(policy, alert, [Happening.MATCH], now)
    if_matched = matched.after == stored and not (matched.notified or matched.cleared)
    return if_matched, store(policy, alert, now) == stored and not minds_misses(policy, alert)
