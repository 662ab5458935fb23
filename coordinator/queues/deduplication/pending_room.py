"""Applies a tenant's quota ``pending_bytes`` to the events that its alerts keep."""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import TypeAlias

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.decision import NO_MATCH, Decision
from pubsub_cluster.alerts.packing import alarms_size_bytes

_Group: TypeAlias = tuple[int, bytes]
"""A key and a note: what the alerts in one row share."""


class PendingRoom:
    """What the decisions about one publication may add. `used_bytes` is called only if that matters.

    Attributes
    ----------
    growth_bytes : int
        What they have added; only under a quota.
    early_counts : Counter of int
        The alarms that they have reported for lack of room, by queue.
    """

    def __init__(self, tenant: str, quota_bytes: int | None, used_bytes: Callable[[str], int]) -> None:
        self.tenant = tenant
        self._quota_bytes, self._used_bytes = quota_bytes, used_bytes
        self.growth_bytes = 0
        self._freed: set[tuple[int, int]] = set()
        self.early_counts: Counter[int] = Counter()

    @property
    def figures(self) -> list[tuple[str, int, int]]:
        """A figure's name, a queue and a count."""
        return [("reported_early", *one) for one in self.early_counts.items()]

    @cached_property
    def _room_bytes(self) -> int:
        """Even above the quota, an event may replace one that is no smaller."""
        return max((self._quota_bytes or 0) - self._used_bytes(self.tenant), 0)

    def take(self, decision: Decision) -> Mask:
        """Count the events that a decision keeps, whose notes must be filled in; return which do not fit."""
        before, after = decision.before, decision.after
        is_excess = np.zeros(after.size, np.bool_)
        if self._quota_bytes is None:
            return is_excess
        had_event, keeps = before.has_event(), after.has_event()
        is_replaced = decision.noted != NO_MATCH
        for (key, note), size_bytes in _sizes(before, had_event).items():
            # Several steps of a large batch may replace the alerts of one row, which has their note only
            # once.
            self.growth_bytes -= 0 if (key, hash(note)) in self._freed else size_bytes
            self._freed.add((key, hash(note)))
        self.growth_bytes += sum(_sizes(after, keeps & ~is_replaced).values())
        keeps &= is_replaced
        refused = set[_Group]()
        # An alarm that is pending already goes first, or a new one would take its room.
        for group, size_bytes in _sizes(after, keeps & had_event, keeps & ~had_event).items():
            if self.growth_bytes + size_bytes > self._room_bytes:
                refused.add(group)
            else:
                self.growth_bytes += size_bytes
        if refused:
            is_excess[keeps] = list(map(refused.__contains__, _groups(after, keeps)))
        return is_excess


def _groups(alerts: Alerts, chosen: Mask) -> Iterator[_Group]:
    return zip(alerts.key[chosen].tolist(), alerts.note[chosen], strict=True)


def _sizes(alerts: Alerts, *chosen: Mask) -> dict[_Group, int]:
    """Return the groups of some alerts, in the order of their first ones, each with its stored size."""
    counts: Counter[_Group] = Counter()
    for some in chosen:
        counts.update(_groups(alerts, some))
    return {group: alarms_size_bytes(count, len(group[1])) for group, count in counts.items()}
