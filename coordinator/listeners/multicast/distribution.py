"""Chooses unicast or multicast for each event (Riabov et al., section 4).

    no owner is interested                        nothing is sent
    all joined owners are interested              multicast to `EVERYBODY`
    the event lies in the catch-all set S_0       unicast
    few of its group's members are interested     unicast
    otherwise                                     multicast to the group; other members discard it

"Few" means a fraction of the members below a threshold t (the paper prints #S_q for #M_q in this fraction).

The operator sets t, and without it every notification is pushed. The paper's network copies a message to the
members for free. On one host each member must still be woken, and reads a record for each event, where one
push carries a whole publication. So multicast saves only the coordinator's time, at a higher cost to the
listeners (`benchmarks/notifications/live_routes.py`).

Groups can be stale. An interested owner outside the group is notified by unicast and does not count in s.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.coordinator.listeners.multicast.membership import EVERYBODY, UNICAST
from pubsub_cluster.coordinator.listeners.notifications import NotificationBatch

Bools = npt.NDArray[np.bool_]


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


def least_interested(members: Members, threshold: float) -> float:
    """Return the fewest interested owners that justify multicast to any group."""
    sizes = members.size[members.size > 0]
    return max(1.0, float((threshold * sizes).min(initial=np.inf)))


def decide(notified: NotificationBatch, members: Members, group: I4, threshold: float) -> I4:
    """Choose the delivery path of each notified event.

    Parameters
    ----------
    notified : NotificationBatch
    members : Members
    group : int32[e]
        The group of each of ``notified.events``, by its cell; `UNICAST` where it lies in S_0.
    threshold : float
        The least fraction of a group's members that must be interested.

    Returns
    -------
    int32[e]
        A group, `EVERYBODY` or `UNICAST`. Interested non-members always get a unicast.
    """
    everybody = notified.counts(members.holds(EVERYBODY, notified.number))
    to_all = (everybody == members.size[EVERYBODY]) & (everybody > 0)
    if to_all.all():
        return np.full(len(group), EVERYBODY, np.int32)
    group = np.where((group > EVERYBODY) & (group < members.group_count), group, UNICAST).astype(np.int32)
    interested = notified.counts(members.holds(notified.of_entries(group), notified.number))
    is_enough = (interested > 0) & (interested >= threshold * members.size[group])
    way = np.where(is_enough, group, UNICAST).astype(np.int32)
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
