"""Chooses unicast or multicast for each event (Riabov et al., section 4).

    no owner is interested                        nothing is sent
    all joined owners are interested              multicast to `EVERYBODY`
    the event lies in the catch-all set S_0       unicast
    few of its group's members are interested     unicast
    otherwise                                     multicast to the group; other members discard it

"Few" means a fraction of the members below a threshold t (the paper prints #S_q for #M_q in this fraction).
The operator sets t, or it is derived from measured costs. With s of m members interested, unicast costs s *
u, and multicast costs g plus w for each of the m - s unwanted receipts. Multicast therefore wins when s * (u
+ w) >= g + m * w. A wanted receipt costs the same either way.

A bulk push carries all of a publication's notifications for one connection. They share its u, so multicast
seldom wins for a batch, or where few connections listen for many owners.

Groups can be stale. An interested owner outside the group is notified by unicast and does not count in s.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.coordinator.delivery.multicast.membership import EVERYBODY, UNICAST
from pubsub_cluster.coordinator.notifications.notifications import NotificationBatch

Bools = npt.NDArray[np.bool_]


class DeliveryCosts(NamedTuple):
    """Delivery costs on this machine, in nanoseconds.

    Attributes
    ----------
    unicast_ns : float
        u: to send one notification over a connection.
    group_ns : float
        g: to send one record to a group of any size.
    wasted_ns : float
        w: to receive and discard an unwanted record.
    """

    unicast_ns: float = 8_000.0
    group_ns: float = 30_000.0
    wasted_ns: float = 10_000.0


DEFAULT_COSTS = DeliveryCosts()
"""A measurement on a 2.3 GHz Xeon."""
RUN_COST, ROW_COST = 0.1, 0.025
"""What each owner and each notification add to a bulk push, as fractions of u."""


class MulticastRule(NamedTuple):
    """Decides when multicast is cheaper than unicast.

    Attributes
    ----------
    threshold : float, optional
        Minimum fraction of interested members; None derives it from the costs.
    costs : DeliveryCosts
    """

    threshold: float | None = None
    costs: DeliveryCosts = DEFAULT_COSTS

    def beside_bulk(self, notification_count: int, owner_count: int, connection_count: int) -> MulticastRule:
        """Return the rule for a publication that would otherwise go to its connections in bulk pushes."""
        if self.threshold is not None:
            return self
        pushes, runs = min(connection_count, notification_count), min(owner_count, notification_count)
        share = min(1.0, (pushes + RUN_COST * runs) / notification_count + ROW_COST)
        return MulticastRule(None, self.costs._replace(unicast_ns=self.costs.unicast_ns * share))

    def least(self, members: I8) -> npt.NDArray[np.float64]:
        """Return the minimum number of interested members for each group size."""
        if self.threshold is not None:
            return np.asarray(self.threshold * members, np.float64)
        unicast_ns, group_ns, wasted_ns = self.costs
        return np.asarray((group_ns + wasted_ns * members) / (unicast_ns + wasted_ns), np.float64)

    def pays(self, interested: I8, members: I8) -> Bools:
        """Return a mask of the cases in which to multicast."""
        found: Bools = (interested > 0) & (interested >= self.least(members))
        return found


class Members:
    """Lookup table of group membership.

    Parameters
    ----------
    members : mapping of int to int32[m]
        By group, the numbers of its members; groups are numbered from `EVERYBODY` on without gaps.

    Attributes
    ----------
    numbers : mapping of int to int32[m]
        As given.
    size : int64[n + 1]
        Members of each group; the last stands for `UNICAST` and has none.
    """

    def __init__(self, members: Mapping[int, I4]) -> None:
        self.numbers = members
        count = max(members, default=EVERYBODY) + 1
        width = 1 + max((int(numbers.max(initial=-1)) for numbers in members.values()), default=-1)
        # An extra empty row for `UNICAST` and an extra empty column for out-of-range numbers.
        self._holds = np.zeros((count + 1, width + 1), np.bool_)
        for group, numbers in members.items():
            self._holds[group, numbers] = True
        self.size: I8 = self._holds.sum(axis=1, dtype=np.int64)

    @property
    def group_count(self) -> int:
        """Number of groups, `EVERYBODY` among them."""
        return len(self.size) - 1

    def holds(self, group: Any, number: I4) -> Bools:
        """Test membership element-wise; `UNICAST` has no members."""
        found: Bools = self._holds[group, np.minimum(number, self._holds.shape[1] - 1)]
        return found


def least_interested(members: Members, rule: MulticastRule) -> float:
    """Return the fewest interested owners that justify multicast to any group."""
    sizes = members.size[members.size > 0]
    return max(1.0, float(rule.least(sizes).min(initial=np.inf)))


def decide(notified: NotificationBatch, members: Members, group: I4, rule: MulticastRule) -> I4:
    """Choose the delivery path of each notified event.

    Parameters
    ----------
    notified : NotificationBatch
    members : Members
    group : int32[e]
        The group of each of ``notified.events``, by its cell; `UNICAST` where it lies in S_0.
    rule : MulticastRule

    Returns
    -------
    int32[e]
        A group, `EVERYBODY` or `UNICAST`. Interested non-members always get a unicast.
    """
    everybody = notified.counts(members.holds(EVERYBODY, notified.number))
    to_all = (everybody == members.size[EVERYBODY]) & rule.pays(everybody, everybody)
    if to_all.all():
        return np.full(len(group), EVERYBODY, np.int32)
    group = np.where((group > EVERYBODY) & (group < members.group_count), group, UNICAST).astype(np.int32)
    interested = notified.counts(members.holds(notified.of_entries(group), notified.number))
    way = np.where(rule.pays(interested, members.size[group]), group, UNICAST).astype(np.int32)
    way[to_all] = EVERYBODY
    return way


class DecisionCounters:
    """Totals of delivery decisions; `DeliveryCounters` has the per-group figures.

    Attributes
    ----------
    unicasts, sent, received, unwanted : int
        Unicast notifications, multicast records, their receipts, and unwanted receipts.
    """

    def __init__(self) -> None:
        self.unicasts = self.sent = self.received = self.unwanted = 0

    def record(self, receipts: int, useful: int) -> None:
        """Count one record with its total and useful receipts."""
        self.sent += 1
        self.received += receipts
        self.unwanted += receipts - useful

    def to_json(self) -> dict[str, int]:
        """Return the totals for ``status``."""
        return {
            "unicasts": self.unicasts,
            "records": self.sent,
            "receipts": self.received,
            "wasted_receipts": self.unwanted,
        }
