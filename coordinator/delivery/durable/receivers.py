"""Durable receivers, their queues and their connections."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from pubsub_cluster.language.tenants import tenant_of


@dataclass(slots=True, eq=False)
class Record:
    """The durable notifications of one publication.

    Attributes
    ----------
    number : int
        Ascending.
    size_bytes : int
        Size of the stored body.
    shares : list of Share
    open_count : int
        Shares with pending notifications.
    is_lost : bool
        It cannot be read any more.
    """

    number: int
    size_bytes: int
    shares: list[Share] = field(default_factory=list)
    open_count: int = 0
    is_committed: bool = False
    is_lost: bool = False


@dataclass(slots=True, eq=False)
class Share:
    """One receiver's part of a record: the sequences ``first`` to ``last``."""

    record: Record
    receiver: Receiver
    first: int
    last: int
    size_bytes: int


@dataclass(slots=True, eq=False)
class Receiver:
    """A durable receiver.

    Attributes
    ----------
    number : int
        Never reused.
    acked : int
        The last sequence that was acknowledged.
    head, kept, next : int
        The oldest stored sequence, the last committed one, and the next to assign.
    dropped : int
        Total notifications dropped, including `unreadable_count`.
    unreadable_count : int
        Notifications in the queue whose records are lost.
    queue : deque of Share
    size_bytes : int
        Committed bytes in the queue.
    is_open : bool
        Whether the receiver is stored and accepts notifications.
    identity : bytes or None
        The current connection. `window` limits its unacknowledged notifications, `pushed` is the next
        sequence to send, `cursor` is its queue position, and `is_blocked` signals backpressure.
    """

    number: int
    owner: str
    name: str
    acked: int = 0
    head: int = 1
    kept: int = 0
    next: int = 1
    dropped: int = 0
    unreadable_count: int = 0
    queue: deque[Share] = field(default_factory=deque)
    size_bytes: int = 0
    is_open: bool = False
    identity: bytes | None = None
    window: int = 0
    pushed: int = 1
    cursor: int = 0
    is_blocked: bool = False

    @property
    def waiting_count(self) -> int:
        """Durable notifications that are not acknowledged."""
        return self.kept - self.head + 1


class StoredReceiver(NamedTuple):
    """A receiver as it is stored.

    Attributes
    ----------
    dropped : int
        Of the sequences before `head`.
    last : int
        The last committed sequence when the row was written. It shows a loss at the end of the queue, and
        keeps sequences that were sent from being used again.
    """

    number: int
    owner: str
    name: str
    acked: int
    head: int
    dropped: int
    last: int = 0


class Receivers:
    """All durable receivers, by number, by name, by owner and by connection."""

    def __init__(self) -> None:
        self._by_number: dict[int, Receiver] = {}
        self._by_name: dict[tuple[str, str], Receiver] = {}
        self._by_owner: dict[str, list[Receiver]] = {}
        self._by_tenant: dict[str, list[Receiver]] = {}
        self._by_identity: dict[bytes, list[Receiver]] = {}

    def __len__(self) -> int:
        return len(self._by_number)

    def __iter__(self) -> Iterator[Receiver]:
        """Yield the receivers in creation order."""
        return iter(self._by_number.values())

    def __contains__(self, receiver: Receiver) -> bool:
        """Return whether a receiver still exists."""
        return receiver.number in self._by_number

    def get(self, number: int) -> Receiver | None:
        """Return the receiver of a number."""
        return self._by_number.get(number)

    def find(self, owner: str, name: str) -> Receiver | None:
        """Return a receiver, open or not yet."""
        return self._by_name.get((owner, name))

    def of(self, owner: str) -> Sequence[Receiver]:
        """Return an owner's receivers."""
        return self._by_owner.get(owner, ())

    def of_tenant(self, tenant: str) -> Sequence[Receiver]:
        """Return a tenant's receivers."""
        return self._by_tenant.get(tenant, ())

    def by_tenant(self) -> list[Sequence[Receiver]]:
        """Return the receivers of each tenant that has any."""
        return [own for own in self._by_tenant.values() if own]

    def connected(self) -> list[Receiver]:
        """Return the receivers that have a connection."""
        return [receiver for attached in self._by_identity.values() for receiver in attached]

    def enter(self, receiver: Receiver) -> None:
        """Add a receiver of a new number and a new name."""
        self._by_number[receiver.number] = receiver
        self._by_name[receiver.owner, receiver.name] = receiver
        self._by_tenant.setdefault(tenant_of(receiver.owner), []).append(receiver)
        self._by_owner.setdefault(receiver.owner, []).append(receiver)

    def remove(self, receiver: Receiver) -> None:
        """Take a receiver out."""
        self.disconnect(receiver, receiver.identity)
        del self._by_number[receiver.number], self._by_name[receiver.owner, receiver.name]
        self._by_tenant[tenant_of(receiver.owner)].remove(receiver)
        others = self._by_owner[receiver.owner]
        others.remove(receiver)
        if not others:
            del self._by_owner[receiver.owner]

    def connect(self, receiver: Receiver, identity: bytes, window: int) -> bytes | None:
        """Attach a connection to a receiver and rewind to its first unacknowledged notification.

        Returns the connection it replaces, if any.
        """
        before = receiver.identity
        self.disconnect(receiver, before)
        receiver.identity, receiver.window = identity, window
        receiver.pushed, receiver.cursor, receiver.is_blocked = receiver.head, 0, False
        self._by_identity.setdefault(identity, []).append(receiver)
        return None if before == identity else before

    def disconnect(self, receiver: Receiver, identity: bytes | None) -> None:
        """Detach a connection from a receiver; idempotent."""
        if identity is None or receiver.identity != identity:
            return
        receiver.identity = None
        attached = self._by_identity[identity]
        attached.remove(receiver)
        if not attached:
            del self._by_identity[identity]

    def gone(self, identity: bytes) -> None:
        """Detach a closed connection from all its receivers."""
        for receiver in list(self._by_identity.get(identity, ())):
            self.disconnect(receiver, identity)
