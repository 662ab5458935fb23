"""The join protocol for multicast groups; a pure state machine that returns invitations to send.

A connection is *invited* to the topics of its owners' groups. It subscribes to them and then to a token
topic. Subscriptions arrive in order, so the token proves that the others are active: the connection has
*joined*, for the owners it had when invited. Anything not covered by a join goes by unicast, so each
notification takes exactly one path to each listener.

A new generation of groups is *offered* to all connections and becomes active when all have joined or the
offer times out. Each generation has its own topics, so one can be joined while another is in use.
"""

import itertools
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

EVERYBODY = 0
"""The group of all joined owners."""
UNICAST = -1
"""No group."""
JOIN_S_MAX = 2.0
"""Time limit for joining a new generation."""
INVITE_AFTER_S = 0.05
"""Debounces invitations while a connection keeps adding owners."""


@dataclass(frozen=True)
class GroupGeneration:
    """One generation of multicast groups.

    Attributes
    ----------
    number : int
        Increases with each generation.
    members : dict of int to int32[n]
        Numbers of the owners of each group, from 1 on, ascending.
    """

    number: int
    members: dict[int, npt.NDArray[np.int32]]


class Invitation(NamedTuple):
    """A connection is asked to subscribe to the topics of groups, and to the token after them.

    Attributes
    ----------
    identity : bytes
    generation : int
    groups : tuple of int
        Those of the generation, `EVERYBODY` first.
    token : bytes
    """

    identity: bytes
    generation: int
    groups: tuple[int, ...]
    token: bytes


class _JoinToken(NamedTuple):
    """A token and the numbers of the owners that it stands for."""

    token: bytes
    numbers: frozenset[int]


_NO_PASS = _JoinToken(b"", frozenset())


@dataclass(slots=True)
class _Connection:
    numbers: set[int] = field(default_factory=set)
    invited: dict[int, _JoinToken] = field(default_factory=dict)  # by generation
    joined: dict[int, _JoinToken] = field(default_factory=dict)


class Membership:
    """Join state of all connections that accept multicast.

    Parameters
    ----------
    run_id : bytes
        Unique to this run. Reconnecting subscribers resend old tokens, which must not be accepted.

    Attributes
    ----------
    current : GroupGeneration
        The active generation.
    offered : GroupGeneration or None
        The generation being joined.
    revision : int
        Incremented whenever the set of recipients may have changed.
    """

    def __init__(self, run_id: bytes = b"") -> None:
        self._run_id = run_id
        self.current = GroupGeneration(0, {})
        self.offered: GroupGeneration | None = None
        self.revision = 0
        self._offer_ends_s = 0.0
        self._connections: dict[bytes, _Connection] = {}
        self._due: dict[bytes, float] = {}  # when a connection is invited (again)
        self._passes: dict[bytes, tuple[bytes, int]] = {}  # identity and generation, by token
        self._tokens = itertools.count(1)
        self._joined_count = np.zeros(64, np.int32)  # listeners that have joined `current`, by number

    def listens(self, identity: bytes, number: int, now_s: float) -> None:
        """Add an owner to a multicast connection."""
        connection = self._connections.setdefault(identity, _Connection())
        if number not in connection.numbers:
            connection.numbers.add(number)
            self._due.setdefault(identity, now_s + INVITE_AFTER_S)

    def leaves(self, identity: bytes, number: int) -> None:
        """Remove an owner from a connection; idempotent."""
        connection = self._connections.get(identity)
        if connection is None or number not in connection.numbers:
            return
        connection.numbers.discard(number)
        self._count(connection.joined.get(self.current.number, _NO_PASS).numbers & {number}, -1)
        for passes in (connection.invited, connection.joined):
            for generation, (token, numbers) in passes.items():
                passes[generation] = _JoinToken(token, numbers - {number})
        if not connection.numbers:
            del self._connections[identity]
            self._due.pop(identity, None)
            for one in (*connection.invited.values(), *connection.joined.values()):
                self._passes.pop(one.token, None)

    def offer(self, generation: GroupGeneration, now_s: float) -> list[Invitation]:
        """Start switching to a generation; no other offer may be pending."""
        assert self.offered is None and generation.number > self.current.number
        self.offered = generation
        self._offer_ends_s = now_s + JOIN_S_MAX
        return [self._invite(identity, generation) for identity in self._connections]

    def invite_again(self, identity: bytes, now_s: float) -> None:
        """Schedule a retry of an undelivered invitation."""
        if identity in self._connections:
            self._due.setdefault(identity, now_s + INVITE_AFTER_S)

    def token_seen(self, token: bytes) -> None:
        """Handle a subscription to a token; invalid and stale tokens are ignored."""
        identity, generation = self._passes.get(token, (b"", 0))
        connection = self._connections.get(identity)
        if connection is None or connection.invited.get(generation, _NO_PASS).token != token:
            return
        before = connection.joined.get(generation, _NO_PASS)
        self._passes.pop(before.token, None)
        now = connection.joined[generation] = connection.invited.pop(generation)
        if generation == self.current.number:
            self._count(before.numbers, -1)
            self._count(now.numbers, 1)

    def token_lost(self, token: bytes) -> None:
        """Fall back to unicast for a connection until it resubscribes."""
        identity, generation = self._passes.get(token, (b"", 0))
        connection = self._connections.get(identity)
        if connection is None or connection.joined.get(generation, _NO_PASS).token != token:
            return
        lost = connection.joined.pop(generation)
        if generation == self.current.number:
            self._count(lost.numbers, -1)
        if generation in connection.invited:  # a newer invitation is in flight
            del self._passes[token]
        else:
            connection.invited[generation] = lost

    def tick(self, now_s: float) -> list[Invitation]:
        """Return due invitations, and activate the offered generation when ready."""
        invitations: list[Invitation] = []
        for identity in [identity for identity, due_s in self._due.items() if now_s >= due_s]:
            del self._due[identity]
            wanted = [self.current] if self.offered is None else [self.current, self.offered]
            invitations += [self._invite(identity, generation) for generation in wanted]
        if self.offered is not None and (now_s >= self._offer_ends_s or self._all_joined(self.offered)):
            self._take_over(self.offered)
        return invitations

    def has_joined(self, identity: bytes, number: int) -> bool:
        """Return whether a connection receives an owner's notifications by multicast."""
        connection = self._connections.get(identity)
        return (
            connection is not None and number in connection.joined.get(self.current.number, _NO_PASS).numbers
        )

    def joined_counts(self, number: npt.NDArray[np.int32]) -> npt.NDArray[np.int32]:
        """Return how many listeners of each owner have joined: int32[k]."""
        self._room(int(number.max(initial=0)))
        return self._joined_count[number]

    def members(self, group: int) -> npt.NDArray[np.int32]:
        """Return the numbers of the owners whom a record for a group reaches: int32[n], ascending."""
        joined = np.flatnonzero(self._joined_count > 0).astype(np.int32)
        if group == EVERYBODY:
            return joined
        return np.intersect1d(joined, self.current.members[group], assume_unique=True)

    def _invite(self, identity: bytes, generation: GroupGeneration) -> Invitation:
        connection = self._connections[identity]
        token = self._run_id + next(self._tokens).to_bytes(8, "little")
        self._passes.pop(connection.invited.get(generation.number, _NO_PASS).token, None)
        connection.invited[generation.number] = _JoinToken(token, frozenset(connection.numbers))
        self._passes[token] = identity, generation.number
        mine = np.array(sorted(connection.numbers), np.int32)
        groups = [group for group, members in generation.members.items() if np.isin(mine, members).any()]
        return Invitation(identity, generation.number, (EVERYBODY, *sorted(groups)), token)

    def _all_joined(self, generation: GroupGeneration) -> bool:
        return not self._due and all(
            generation.number not in connection.invited for connection in self._connections.values()
        )

    def _take_over(self, generation: GroupGeneration) -> None:
        self.current, self.offered = generation, None
        self._joined_count[:] = 0
        self.revision += 1
        for connection in self._connections.values():
            for passes in (connection.invited, connection.joined):
                for older in [number for number in passes if number < generation.number]:
                    self._passes.pop(passes.pop(older).token, None)
            self._count(connection.joined.get(generation.number, _NO_PASS).numbers, 1)

    def _count(self, numbers: Iterable[int], step: int) -> None:
        for number in numbers:
            self._room(number)
            self._joined_count[number] += step
            self.revision += 1

    def _room(self, number: int) -> None:
        if number >= len(self._joined_count):
            grown = np.zeros(2 * (number + 1), np.int32)
            grown[: len(self._joined_count)] = self._joined_count
            self._joined_count = grown
