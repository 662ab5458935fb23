"""Finds the stored alerts that a batch leaves as they are, so that the decision need not see them.

A price tick may match thousands of thresholds, of which a few differ from the tick before. The others are
reported already, and stay so. Leaving nothing out is always right.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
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
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.grouping import distinct

_ALARM_MIN = min(Alarm).value


class AtRest(NamedTuple):
    """Which alerts stay as they are if all events of their key match, and which if none does."""

    if_matched: Mask
    if_unmatched: Mask


def at_rest(alerts: Alerts, policies: Policies, now: Now, times_us: Mapping[int, I8] = {}) -> AtRest:
    """Judge alerts whose notifications are in no digest; `times_us` is as in `Batch`.

    While none of its times runs out, an alert behaves like one that was stored a moment ago. So the rule is
    asked about one such alert of each kind.
    """
    has_seen, has_told = alerts.seen != 0, alerts.told != 0
    kinds = (alerts.queue.astype(np.int64) << 8 | alerts.alarm - _ALARM_MIN) << 2 | 2 * has_seen | has_told
    present = distinct(kinds)
    answers = [
        _rests(policies.of(kind >> 10), (kind >> 2 & 0xFF) + _ALARM_MIN, bool(kind & 2), bool(kind & 1))
        for kind in present.tolist()
    ]
    if_matched, if_unmatched = (
        np.array(answers, np.bool_).reshape(-1, 2).T.take(present.searchsorted(kinds), 1)
    )
    is_fresh = ~has_seen | is_recent(alerts.seen, now)
    for queue in {kind >> 10 for kind in present.tolist() if kind & 1}:
        policy, is_other = policies.of(queue), ~has_told | (alerts.queue != queue)
        if policy.has_event_time:  # a match ends the cooldown, or else the key's expiry does
            if_matched &= is_other | _covers(alerts.told, policy.cooldown_us, times_us.get(queue))
            is_fresh &= is_other | has_seen | is_running(alerts.since, policy.ttl_s * SECOND_US, now)
        else:
            is_fresh &= is_other | is_running(alerts.told, policy.cooldown_us, now)
    return AtRest(if_matched & is_fresh, if_unmatched & is_fresh)


def _covers(began_us: I8, length_us: int, times_us: I8 | None) -> Mask | bool:
    """Return which periods are known to include the times of all events."""
    if times_us is None:
        return False
    covers: Mask = (began_us <= times_us.min()) & (times_us.max() < began_us + length_us)
    return covers


@functools.lru_cache(1_024)
def _rests(policy: Policy, alarm: int, has_seen: bool, has_told: bool) -> tuple[bool, bool]:
    if alarm not in (Alarm.NONE, Alarm.OPEN, Alarm.RESTING):
        return False, False  # these depend on each event's content or time
    now = Now(SECOND_US, SECOND_US)
    stored = Stored(int(has_seen), has_told * now.at_us, alarm, now.at_us if alarm else 0)
    alert = load(policy, stored, Digest.NONE, now)
    matched = outcome_of(policy, alert, [Happening.MATCH], now, [now.at_us])
    if_matched = matched.after == stored and not (matched.notified or matched.cleared)
    return if_matched, store(policy, alert, now) == stored and not minds_misses(policy, alert)
