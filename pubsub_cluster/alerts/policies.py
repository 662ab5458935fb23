"""The settings of the queues that have a key or a cooldown, as arrays."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import LISTENING, RESTING, Alerts, Mask
from pubsub_cluster.alerts.transitions import ModeCodes, mode_codes
from pubsub_cluster.base.arrays import I8, U4
from pubsub_cluster.protocol.queues import QueueSettings

SECONDS_MAX = 2**32 - 1
TTL_SLACK_RATIO, TTL_SLACK_S_MAX = 100, 600
"""A key's time is rounded up by a part of its lifetime, so that frequent events need no write."""


class Now(NamedTuple):
    """The time of a decision. A stored time beyond `latest_us` is from before the clock was set back.

    `running_us` is the same moment by a clock that stands while the cluster is down.
    """

    at_us: int
    latest_us: int
    running_us: int = 0


class Policies:
    """One *slot* for each queue number, ascending, and a last one for all others, which remembers nothing.

    Attributes
    ----------
    is_digest : bool[slots]
        Later events replace what waits. Not so with `notify_cleared`, whose digests list every change.
    holds : bool[slots]
        It has `hold_s`, which may be 0, or `silence_s`; `hold_us` is that time.
    listens : bool[slots]
        It has `silence_s`.
    is_suspended : bool[slots]
        None of its timers runs out.
    """

    def __init__(self, settings: Mapping[int, QueueSettings], suspended: Sequence[int] = ()) -> None:
        rows = [
            (
                number,
                round(one.cooldown_s * 1e6),
                math.ceil(one.key_ttl_s),
                round((one.hold_s or one.silence_s or 0) * 1e6),
                one.holds,
                one.is_digest and not one.notify_cleared,
                one.key is not None,
                one.repeat,
                one.notify_cleared,
                one.notify_once,
                one.event_time,
                math.ceil(one.order_ttl_s or one.key_ttl_s),
                one.silence_s is not None,
            )
            for number, one in sorted(settings.items())
        ]
        columns = np.array([*rows, (2**32, 0, -SECONDS_MAX, *[0] * 10)], np.int64).T.copy()
        self._numbers, self.cooldown_us, self.ttl_s, self.hold_us = columns[:4]
        self.holds, self.is_digest, self.has_key, self.repeats, self.notifies_cleared = columns[4:9] != 0
        self.notifies_once, self.has_event_time = columns[9:11] != 0
        self.order_ttl_s, self.listens = columns[11], columns[12] != 0
        self.is_suspended = np.isin(self._numbers, suspended)
        self.any_listens = bool(self.listens.any())
        self.any_event_time = bool(self.has_event_time.any())
        self.any_notifies_once = bool(self.notifies_once.any())
        self.has_alarms = self.holds | self.notifies_cleared | self.has_event_time
        self._slack_s = np.minimum(self.ttl_s // TTL_SLACK_RATIO, TTL_SLACK_S_MAX)
        event_has_key = np.array([[False], [True]])
        self._modes = mode_codes(
            (self.cooldown_us > 0) & (event_has_key | ~self.has_key),
            self.repeats,
            self.is_digest & event_has_key,
            self.holds & event_has_key | self.listens,
            self.hold_us > 0,
            self.notifies_once & event_has_key,
        )

    def __len__(self) -> int:
        return len(self._numbers) - 1

    def slots(self, queues: U4) -> I8:
        """Return the slot of each queue number."""
        slots = self._numbers.searchsorted(queues)
        return np.where(self._numbers[slots] == queues, slots, len(self))

    def modes(self, slots: I8, has_key: Mask) -> ModeCodes:
        """Return the code of each alert's mode. Events without a key never silence or replace each other."""
        return self._modes[has_key.view(np.int8), slots]

    def last_seen(self, alerts: Alerts, slots: I8) -> U4:
        """Return `Alerts.seen`. With `notify_once`, a cooldown from before that setting proves a report."""
        if not self.any_notifies_once or alerts.seen.all():
            return alerts.seen
        only_cools = self.notifies_once[slots] & (alerts.seen == 0) & (alerts.told != 0)
        told_us = np.where(alerts.alarm == RESTING, alerts.since, alerts.told)
        told_s = (told_us // 1_000_000 + 1).clip(1, SECONDS_MAX).astype(np.uint32)
        return np.where(only_cools, told_s, alerts.seen)

    def is_matching(self, alerts: Alerts, slots: I8, now_us: int) -> Mask:
        """Return which alerts matched at their key's latest event, and have not been forgotten."""
        seen = self.last_seen(alerts, slots)
        found: Mask = (seen > 0) & (seen + self.ttl_s[slots] >= seconds_of(now_us))
        found |= alerts.is_pending() & self.has_key[slots]
        return found

    def has_lasted(self, alerts: Alerts, slots: I8, now: Now) -> Mask:
        """Return which alerts have been pending for `hold_s`, or for an unknown time, as in `is_cooling`."""
        end_us = alerts.since + self.hold_us[slots]
        is_held = (end_us > now.at_us) & (alerts.since <= now.latest_us)
        is_over: Mask = np.where(alerts.alarm == LISTENING, end_us <= now.running_us, ~is_held)
        is_over &= alerts.is_pending() & self.has_key[slots]
        return is_over

    def is_due(self, alerts: Alerts, slots: I8, now: Now) -> Mask:
        """Return which pending alerts are to be reported. One that is `LISTENING` may yet be postponed."""
        is_free: Mask = (alerts.alarm == LISTENING) | ~self.is_cooling(alerts, slots, now)
        return self.has_lasted(alerts, slots, now) & is_free & ~self.is_suspended[slots]

    def is_cooling(self, alerts: Alerts, slots: I8, now: Now) -> Mask:
        """Return which alerts are in a cooldown. One from the future is over: its age is unknown.

        With `event_time` only the next match can tell, so a cooldown is kept for a further `key_ttl_s`.
        """
        cooldown_us, has_begun = self.cooldown_us[slots], (alerts.told != 0) & (alerts.told <= now.latest_us)
        found: Mask = has_begun & (cooldown_us > 0) & (now.at_us < alerts.told + cooldown_us)
        if self.any_event_time:
            arrived_us = np.where(alerts.alarm == RESTING, alerts.since, alerts.seen.astype(np.int64) * 10**6)
            until_us = np.maximum(arrived_us, alerts.told) + cooldown_us + self.ttl_s[slots] * 10**6
            may_cool = (alerts.told != 0) & (cooldown_us > 0) & (now.at_us < until_us)
            found = np.where(self.has_event_time[slots] & ~alerts.is_pending(), may_cool, found)
        return found

    def seen_again(self, alerts: Alerts, slots: I8, now: Now) -> I8:
        """Return `Alerts.seen` after another event; unchanged while it is only rounded up."""
        seen_max = min(seconds_of(now.latest_us) + TTL_SLACK_S_MAX, SECONDS_MAX)
        is_current = (alerts.seen >= seconds_of(now.at_us)) & (alerts.seen <= seen_max)
        return np.where(is_current, alerts.seen, self.seen_now(slots, now.at_us))

    def seen_now(self, slots: I8, now_us: int) -> I8:
        """Return `Alerts.seen` for events at this time."""
        seen: I8 = np.minimum(seconds_of(now_us) + self._slack_s[slots], SECONDS_MAX)
        return seen


def seconds_of(time_us: int) -> int:
    """Round a time up to seconds, within the range of `Alerts.seen`."""
    return min(max(-(-time_us // 1_000_000), 1), SECONDS_MAX)
