"""Delivery counters per owner and multicast group since start-up.

Counters are columns indexed by owner number (see `Listeners`), so counting a multicast message takes a few
array operations. When a number is reused, the previous owner's counters move to a bounded table keyed by
name.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

OWNERS_KEPT_MAX = 10_000
"""Maximum number of owners without listeners whose counters are kept."""
COLUMNS = ("notifications", "dropped", "bytes_sent", "receipts", "wasted_receipts")
_ZEROS = np.zeros(len(COLUMNS), np.int64)


class OwnerCounters(NamedTuple):
    """Counters of an owner.

    Attributes
    ----------
    notifications, dropped : int
        Notifications sent and dropped, summed over the owner's listeners.
    bytes_sent : int
        Unicast bytes.
    receipts, wasted_receipts : int
        Multicast messages received, and those without a match for this owner.
    """

    notifications: int
    dropped: int
    bytes_sent: int
    receipts: int
    wasted_receipts: int


class GroupCounters:
    """Counters of one active multicast group."""

    __slots__ = ("bytes_sent", "notifications", "receipts", "records", "wasted_receipts")

    def __init__(self) -> None:
        self.records = self.notifications = self.bytes_sent = self.receipts = self.wasted_receipts = 0

    def to_dict(self) -> dict[str, int]:
        """Return the counters by name."""
        return {name: getattr(self, name) for name in self.__slots__}


class DeliveryCounters:
    """Delivery counters for all owners and groups."""

    def __init__(self) -> None:
        self._columns = np.zeros((len(COLUMNS), 64), np.int64)
        self._owner_of: list[str | None] = []
        self._number_of: dict[str, int] = {}
        self._kept: OrderedDict[str, npt.NDArray[np.int64]] = OrderedDict()
        self._durable: dict[str, list[int]] = {}
        self._groups: dict[int, GroupCounters] = {}
        self._generation = 0

    def begin(self, number: int, owner: str) -> None:
        """Assign a number, possibly a reused one, to an owner."""
        while number >= len(self._owner_of):
            self._owner_of.append(None)
        while number >= self._columns.shape[1]:
            self._columns = np.concatenate([self._columns, np.zeros_like(self._columns)], axis=1)
        before = self._owner_of[number]
        if before == owner:
            return
        if before is not None:
            del self._number_of[before]
            self._retire(before, self._columns[:, number].copy())
        elsewhere = self._number_of.pop(owner, None)
        if elsewhere is not None:
            self._owner_of[elsewhere] = None
            self._kept[owner] = self._columns[:, elsewhere].copy()
        self._owner_of[number] = owner
        self._number_of[owner] = number
        self._columns[:, number] = self._kept.pop(owner, 0)

    def _retire(self, owner: str, counted: npt.NDArray[np.int64]) -> None:
        self._kept[owner] = counted
        if len(self._kept) > OWNERS_KEPT_MAX:
            self._kept.popitem(last=False)

    def keep(self, owner: str, on: bool) -> None:
        """Start or stop counting pushes to an owner's durable receivers, which need no number."""
        if on:
            self._durable.setdefault(owner, [0] * len(COLUMNS))
        elif (counted := self._durable.pop(owner, None)) is not None:
            if (number := self._number_of.get(owner)) is not None:
                self._columns[:, number] += counted
            else:
                self._retire(owner, np.array(counted, np.int64) + self._kept.pop(owner, 0))

    def durable(self, owner: str, notifications: int, size_bytes: int) -> None:
        """Count a push to a durable receiver."""
        counted = self._durable[owner]
        counted[0] += notifications
        counted[2] += size_bytes

    def pushed(self, numbers: list[int], notifications: list[int], size_bytes: list[int]) -> None:
        """Count the shares of several owners in unicast messages; numbers may repeat."""
        at = np.array(numbers, np.int64)
        np.add.at(self._columns[0], at, np.array(notifications, np.int64))
        np.add.at(self._columns[2], at, np.array(size_bytes, np.int64))

    def dropped(self, number: int, notifications: int) -> None:
        """Count notifications dropped at a full queue."""
        self._columns[1, number] += notifications

    def group(
        self, group: int, members: npt.NDArray[np.int32], notified: npt.NDArray[np.int32], size_bytes: int
    ) -> None:
        """Count a multicast record.

        Parameters
        ----------
        group : int
        members : int32[n]
            Numbers of the owners that get it, each once.
        notified : int32[k]
            The distinct members that have a match.
        size_bytes : int
        """
        self._columns[0, notified] += 1
        self._columns[3, members] += 1
        if len(notified) < len(members):
            self._columns[4, members] += 1
            self._columns[4, notified] -= 1
        sent = self._groups.setdefault(group, GroupCounters())
        sent.records += 1
        sent.notifications += len(notified)
        sent.bytes_sent += size_bytes
        sent.receipts += len(members)
        sent.wasted_receipts += len(members) - len(notified)

    def of_generation(self, generation: int) -> None:
        """Reset the group counters if the generation has changed."""
        if generation != self._generation:
            self._generation = generation
            self._groups.clear()

    def of(self, owner: str) -> OwnerCounters:
        """Return an owner's counters; zeros for an unknown owner."""
        number = self._number_of.get(owner)
        live = self._kept.get(owner, _ZEROS) if number is None else self._columns[:, number]
        return OwnerCounters(*(live + self._durable.get(owner, 0)).tolist())

    def most(self, count: int, is_wanted: Callable[[str], bool] = bool) -> list[str]:
        """Return the top `count` owners by notifications sent."""
        sent = {owner: int(self._columns[0, number]) for owner, number in self._number_of.items()}
        sent |= {owner: int(column[0]) for owner, column in self._kept.items()}
        sent |= {owner: sent.get(owner, 0) + counted[0] for owner, counted in self._durable.items()}
        return sorted(filter(is_wanted, sent), key=lambda owner: (-sent[owner], owner))[:count]

    def groups(self) -> dict[int, dict[str, Any]]:
        """Return the counters of each group that was sent anything, by number."""
        return {group: sent.to_dict() for group, sent in sorted(self._groups.items())}
