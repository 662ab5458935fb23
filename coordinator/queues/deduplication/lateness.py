"""Finds a publication's late events, and hides them from the queues that have `order_by`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, Alerts, Mask
from pubsub_cluster.alerts.ordering import NO_SCALE, find_late
from pubsub_cluster.alerts.policies import SECONDS_MAX, seconds_of
from pubsub_cluster.alerts.timeline import Offers
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.newest import NewestRanks
from pubsub_cluster.coordinator.queues.deduplication.policies import QueuePolicies
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.store.state.newest_rows import entries_of
from pubsub_cluster.coordinator.steps import Steps


class Lateness(NamedTuple):
    """What `order_by` makes of a publication.

    Attributes
    ----------
    late : sequence of (uint64, bool[events])
        The salt of each order that has late events, and which these are.
    ranks : bytes
        See `Update`.
    figures : sequence of (str, int, int)
        A figure's name, a queue and a count.
    """

    late: Sequence[tuple[np.uint64, Mask]] = ()
    ranks: bytes = b""
    figures: Sequence[tuple[str, int, int]] = ()

    def counts(self, order: U8, event: I8) -> Mask:
        """Return which matches count, given the order of each one's queue, and its event."""
        counts = np.ones(len(event), np.bool_)
        for salt, is_late in self.late:
            counts &= (order != salt) | ~is_late[event]
        return counts

    def apart(self, keys: U8, events: I8, offers: Offers, order: U8) -> tuple[U8, I8, Offers]:
        """Give each order a copy of the events with `toggled` keys, in which the late ones have none."""
        parts, event = [keys], offers.event.copy()
        for salt, is_late in self.late:
            event[order == salt] += len(keys) * len(parts)
            parts.append((keys ^ salt) * ((keys != NO_KEY) & ~is_late[events]))
        return np.concatenate(parts), np.tile(events, len(parts)), offers._replace(event=event)

    def toggled(self, alerts: Alerts, policies: QueuePolicies) -> Alerts:
        """Change the keys of alerts to those of `apart`, or back."""
        order = policies.order[policies.slots(alerts.queue)]
        return alerts._replace(key=alerts.key ^ order * np.isin(order, [salt for salt, _ in self.late]))


def find_lateness(
    matched: Matched, policies: QueuePolicies, newest: NewestRanks, now_us: int
) -> Steps[Lateness]:
    """Compare a publication's events with the newest of their keys; raises `StoreError`."""
    late, ranks, figures = [], list[bytes](), list[tuple[str, int, int]]()
    for order in policies.orders.get(tenant_of(matched.publisher), {}).values():
        assert matched.positions_of is not None
        if ranks:
            yield None
        keys = yield from matched.keys_of(order.key)
        # Before an injected clock has a time, all times would be in its future.
        present_us = time.time_ns() // 1_000 if now_us == INT64_MIN else now_us
        scale, rank = yield from matched.positions_of(order.attribute, present_us)
        usable = ((keys != NO_KEY) & (scale != NO_SCALE)).nonzero()[0]
        named = mixed(mixed(keys[usable] ^ order.salt) + scale[usable]).view(np.int64)
        names, series = np.unique(named, return_inverse=True)
        before = yield from newest.find(names, seconds_of(now_us))
        is_late, has_counted = np.zeros(len(keys), np.bool_), np.zeros(len(names), np.bool_)
        is_late[usable], after = find_late(series, rank[usable], before)
        has_counted[series[~is_late[usable]]] = True
        ttl_s = int(policies.ttl_s[policies.order == order.salt].max())
        ranks.append(
            entries_of(names[has_counted], after[has_counted], min(seconds_of(now_us) + ttl_s, SECONDS_MAX))
        )
        counts = {"late": int(is_late.sum()), "without_order": int(np.count_nonzero(keys)) - len(usable)}
        figures += [(name, queue, count) for name, count in counts.items() if count for queue in order.queues]
        if counts["late"]:
            late.append((order.salt, is_late))
    return Lateness(late, b"".join(ranks), figures)
