"""Finds the stored alerts that a batch leaves as they are, so that the decision need not see them.

A price tick may match thousands of thresholds, of which only a few differ from the tick before. The alerts of
the other thresholds are already reported, and stay so. This module only saves time: the result is the same if
it leaves out no alert.
"""

import functools
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.decision import outcome_of
from pubsub_cluster.alerts.policies import Policies
from pubsub_cluster.alerts.transitions import (
    SECOND_US,
    Alarm,
    Happening,
    NotificationState,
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
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN

_ALARM_MIN = min(Alarm).value


class AtRest(NamedTuple):
    """Which alerts stay as they are if all events of their key match, and which if none does."""

    if_matched: Mask
    if_unmatched: Mask


def at_rest(
    alerts: Alerts, policies: Policies, now: Now, span_us: tuple[I8 | int, I8 | int] = (INT64_MIN, INT64_MAX)
) -> AtRest:
    """Judge alerts whose notifications are in no digest.

    While none of its times runs out, an alert behaves like one that was stored a moment ago. So the rule is
    asked about one such alert of each kind. With `event_time`, `span_us` has the earliest and the latest
    time of each alert's events.
    """
    has_seen, slots = alerts.seen != 0, policies.slots(alerts.queue)
    has_told = (alerts.told != 0) & ~(has_seen & policies.column("notifies_once")[slots])  # that time stays
    if_matched, if_unmatched = _by_kind(alerts, policies, has_seen, has_told)
    cooldown_us = policies.column("cooldown_us")[slots]
    keeps_cooldown = is_running(alerts.told, cooldown_us, now)
    in_event_time = has_told & policies.column("has_event_time")[slots]
    if in_event_time.any():  # such a cooldown ends at a match outside it, or else when its key expires
        earliest_us, latest_us = span_us
        covers_events = (alerts.told <= earliest_us) & (latest_us < alerts.told + cooldown_us)
        if_matched = if_matched & (covers_events | ~in_event_time)
        key_lives = has_seen | is_running(alerts.since, policies.column("ttl_s")[slots] * SECOND_US, now)
        keeps_cooldown = np.where(in_event_time, key_lives, keeps_cooldown)
    is_fresh = (~has_seen | is_recent(alerts.seen, now)) & (~has_told | keeps_cooldown)
    return AtRest(if_matched & is_fresh, if_unmatched & is_fresh)


def _by_kind(alerts: Alerts, policies: Policies, has_seen: Mask, has_told: Mask) -> AtRest:
    """Return `_rests` for each alert. Its *kind* is the four arguments of that, as bits of one number."""
    kinds = (alerts.queue.astype(np.int64) << 8 | alerts.alarm - _ALARM_MIN) << 2 | 2 * has_seen | has_told
    present, answers = distinct(kinds), []
    for kind in present.tolist():
        queue, alarm = divmod(kind >> 2, 1 << 8)
        answers.append(_rests(policies.of(queue), alarm + _ALARM_MIN, bool(kind & 2), bool(kind & 1)))
    own = np.array(answers, np.bool_).reshape(-1, 2)[present.searchsorted(kinds)]
    return AtRest(own[:, 0], own[:, 1])


@functools.lru_cache(1_024)
def _rests(policy: Policy, alarm: int, has_seen: bool, has_told: bool) -> tuple[bool, bool]:
    if alarm not in (Alarm.NONE, Alarm.OPEN, Alarm.RESTING):
        return False, False  # these depend on each event's content or time
    now = Now(SECOND_US, SECOND_US)
    stored = Stored(int(has_seen), has_told * now.at_us, alarm, now.at_us if alarm else 0)
    alert = load(policy, stored, NotificationState.NONE, now)
    matched = outcome_of(policy, alert, [Happening.MATCH], now, [now.at_us])
    if_matched = matched.after == stored and not (matched.notified or matched.cleared)
    return if_matched, store(policy, alert, now) == stored and not minds_misses(policy, alert)
