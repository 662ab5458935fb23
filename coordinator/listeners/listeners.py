"""Tracks which connections listen for which owners.

An owner with listeners has a number and a sequence counter, which lets receivers detect loss on any delivery
path. Numbers are reused as late as possible, because multicast messages identify owners by number and a stale
connection may still receive them. The sequence continues across reuse, so (number, sequence) is unique until
the coordinator restarts.

When a connection vanishes, its owners' notifications are still numbered for a while, so that a client that
reconnects learns how many it has missed.

The *stream* of all owners of a tenant is registered like one more owner, under a name that no client can use.
"""

from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenant_share import check_share
from pubsub_cluster.base.tenants import prefix_of, tenant_of, unqualified
from pubsub_cluster.coordinator.listeners.owner_cache import OwnerCache
from pubsub_cluster.protocol.messages import ALL_OWNERS
from pubsub_cluster.shm.catalogue import CatalogueReader

LISTENERS_MAX = 10_000
NUMBERS_MIN = 1 << 16
"""Numbers allocated before any is reused; reuse is oldest first."""
ABSENCE_S_MAX = 60.0
NO_OWNER = -1
"""The number of an owner without listeners."""
_NUMBERS_AT_FIRST = 64


def stream_of(tenant: str) -> str:
    """Return the name under which the stream of all owners of a tenant is registered."""
    return prefix_of(tenant) + ALL_OWNERS


def is_stream(owner: str) -> bool:
    """Return whether a registered name is that of a stream."""
    return owner.endswith(ALL_OWNERS) and owner == stream_of(tenant_of(owner))


@dataclass(slots=True)
class Listener:
    """One connection that listens for one owner.

    Attributes
    ----------
    dropped : int
        Notifications dropped since the last successful send.
    takes_bulk : bool
        Whether it gets bulk pushes rather than JSON.
    """

    identity: bytes
    owner: str
    dropped: int = 0
    takes_bulk: bool = False


@dataclass(slots=True)
class ListenedOwner:
    """An owner that has listeners, present or expected back.

    Attributes
    ----------
    owner, name : str
        Qualified, and as its tenant knows it.
    number : int
        Index into the arrays of `Listeners`.
    listeners : dict of bytes to Listener
        By identity of the connection.
    """

    owner: str
    name: str
    number: int
    listeners: dict[bytes, Listener] = field(default_factory=dict)


class Listeners:
    """The registry of listeners and owner numbers.

    Attributes
    ----------
    count : int
        Pairs of a connection and an owner.
    sequences : uint64[numbers]
        Next sequence for each owner number.
    listener_counts : int32[numbers]
        Connections that listen.
    """

    def __init__(self) -> None:
        self._by_owner: dict[str, ListenedOwner] = {}
        self._by_number: list[ListenedOwner | None] = []
        self._free_numbers: deque[int] = deque()
        self._absent: dict[str, float] = {}  # owners whose connection has vanished, with when; oldest first
        self._tenant_counts: Counter[str] = Counter()
        self.owner_counts: Counter[str] = Counter()  # by tenant, with the absent ones
        self._streams: dict[str, ListenedOwner] = {}  # by tenant
        self.count = 0
        self.sequences = np.zeros(_NUMBERS_AT_FIRST, np.uint64)
        self.listener_counts = np.zeros(_NUMBERS_AT_FIRST, np.int32)
        # Lazy map from catalogue owner index to number; valid for one epoch.
        self._number_of_owner = OwnerCache(self._look_up)

    def __iter__(self) -> Iterator[Listener]:
        """Iterate over a copy of the listeners."""
        yield from [one for heard in self._by_owner.values() for one in heard.listeners.values()]

    @property
    def is_full(self) -> bool:
        """Whether the listener limit is reached."""
        return self.count >= LISTENERS_MAX

    @property
    def has_owners(self) -> bool:
        """Whether any owner's notifications are numbered."""
        return bool(self._by_owner)

    @property
    def has_single_owners(self) -> bool:
        """Whether any of them is not a stream."""
        return len(self._by_owner) > len(self._streams)

    def stream(self, tenant: str) -> ListenedOwner | None:
        """Return a tenant's stream, if it has listeners, present or expected back."""
        return self._streams.get(tenant)

    def heard(self, number: int) -> ListenedOwner:
        """Return the owner that has a number now."""
        found = self._by_number[number]
        assert found is not None
        return found

    def add(self, identity: bytes, owner: str, takes_bulk: bool = False) -> ListenedOwner:
        """Register a connection as a listener for `owner`; idempotent.

        Raises
        ------
        LimitError
            There are too many listeners.
        """
        heard = self._by_owner.get(owner)
        if heard is not None and (known := heard.listeners.get(identity)) is not None:
            known.takes_bulk = takes_bulk
            return heard
        if self.is_full:
            raise LimitError(
                "too many listeners",
                seen=self.count,
                limit=LISTENERS_MAX,
                remedy="Listen for several owners from one process, or close idle listeners.",
                limit_name="LISTENERS_MAX",
            )
        tenant, free = tenant_of(owner), LISTENERS_MAX - self.count
        check_share(tenant, self._tenant_counts[tenant], free, "listeners", "Close some.", "LISTENERS_MAX")
        self._tenant_counts[tenant] += 1
        heard = heard or self._enter(owner)
        heard.listeners[identity] = Listener(identity, owner, takes_bulk=takes_bulk)
        self.listener_counts[heard.number] += 1
        self.count += 1
        return heard

    def remove(self, identity: bytes, owner: str) -> int:
        """Remove a listener; return the owner's number, or `NO_OWNER` if it was not registered."""
        heard = self._by_owner.get(owner)
        if heard is None or heard.listeners.pop(identity, None) is None:
            return NO_OWNER
        self.listener_counts[heard.number] -= 1
        self._tenant_counts[tenant_of(owner)] -= 1
        self.count -= 1
        self._leave(heard)
        return heard.number

    def expect_back(self, owner: str, now_s: float) -> None:
        """Keep a registered owner's number and sequence for `ABSENCE_S_MAX`, also without listeners."""
        self._absent.pop(owner, None)
        self._absent[owner] = now_s
        self.expire(now_s)

    def expire(self, now_s: float) -> None:
        """Stop expecting the owners that have been absent for too long, or are too many."""
        while self._absent:
            owner, since_s = next(iter(self._absent.items()))
            if now_s < since_s + ABSENCE_S_MAX and len(self._absent) <= LISTENERS_MAX:
                return
            del self._absent[owner]
            self._leave(self._by_owner[owner])

    def _enter(self, owner: str) -> ListenedOwner:
        heard = self._by_owner[owner] = ListenedOwner(owner, unqualified(owner), self._free_number())
        self._by_number[heard.number] = heard
        self.owner_counts[tenant_of(owner)] += 1
        if is_stream(owner):
            self._streams[tenant_of(owner)] = heard
        self._number_of_owner.clear()
        return heard

    def _leave(self, heard: ListenedOwner) -> None:
        if not (heard.listeners or heard.owner in self._absent):
            del self._by_owner[heard.owner]
            self.owner_counts[tenant_of(heard.owner)] -= 1
            if is_stream(heard.owner):
                del self._streams[tenant_of(heard.owner)]
            self._by_number[heard.number] = None
            self._free_numbers.append(heard.number)
            self._number_of_owner.clear()

    def numbers(
        self, owner_idx: npt.NDArray[np.int32], catalogue: CatalogueReader, owner_count: int
    ) -> npt.NDArray[np.int32]:
        """Map catalogue owner indices to numbers; `NO_OWNER` for owners without listeners.

        Parameters
        ----------
        owner_idx : int32[n]
            Below `owner_count`.
        catalogue : CatalogueReader
        owner_count : int
        """
        return self._number_of_owner.numbers(owner_idx, catalogue, owner_count)

    def _look_up(self, catalogue: CatalogueReader, owner_idx: npt.NDArray[np.int32]) -> list[int]:
        found = map(self._by_owner.get, map(catalogue.owner_name, owner_idx.tolist()))
        return [NO_OWNER if heard is None else heard.number for heard in found]

    def _free_number(self) -> int:
        number = len(self._by_number)
        if self._free_numbers and number >= NUMBERS_MIN:
            return self._free_numbers.popleft()
        self._by_number.append(None)
        if number == len(self.sequences):
            self.sequences = np.concatenate([self.sequences, np.zeros_like(self.sequences)])
            self.listener_counts = np.concatenate([self.listener_counts, np.zeros_like(self.listener_counts)])
        return number
