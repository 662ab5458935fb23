"""Sends notifications by multicast and reports which ones still need unicast.

`membership` tracks joins, `distribution` chooses the path for each event, and `broadcast` is the transport,
opened on first use. A multicast message is called a *record*, as on the wire.
"""

import logging
import os
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt
import orjson
import zmq

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.errors import LimitError, SegmentError, StartError
from pubsub_cluster.coordinator.listeners.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.listeners.multicast.broadcast import Broadcast
from pubsub_cluster.coordinator.listeners.multicast.distribution import (
    DecisionCounters,
    Members,
    decide,
    least_interested,
)
from pubsub_cluster.coordinator.listeners.multicast.membership import (
    EVERYBODY,
    UNICAST,
    Invitation,
    Membership,
)
from pubsub_cluster.coordinator.listeners.notifications import NotificationBatch
from pubsub_cluster.coordinator.listeners.pushes import Source
from pubsub_cluster.protocol.messages import Buffer, invite_frames
from pubsub_cluster.protocol.multicast import RUN_ID_SIZE_BYTES, Columns, encode_record
from pubsub_cluster.shm.catalogue import CatalogueReader

Bools = npt.NDArray[np.bool_]
log = logging.getLogger("pubsub_cluster.coordinator")


class GroupLocator(Protocol):
    """Maps events to multicast groups."""

    def __call__(self, events: Sequence[int]) -> I4:
        """Return the group of each event by its cell, `UNICAST` for those of S_0: int32[e]."""


class Multicast:
    """Multicast delivery for one cluster.

    Parameters
    ----------
    send : callable
        As for `Dispatcher`.
    open_broadcast : callable
        ``open_broadcast(run_id)`` creates the transport on first use. None disables multicast.

    Attributes
    ----------
    membership : Membership
    threshold : float or None
        The least fraction of a group's members that must be interested. None: nothing is multicast.
    tally : DecisionCounters
        Totals of its decisions.
    broadcast : Broadcast or None
    """

    def __init__(
        self, send: Callable[[bytes, list[Buffer]], bool], open_broadcast: Callable[[bytes], Broadcast] | None
    ) -> None:
        self._send = send
        self._open_broadcast = open_broadcast
        self.broadcast: Broadcast | None = None
        self._unavailable: str | None = None
        self._run_id = os.urandom(RUN_ID_SIZE_BYTES)
        self.membership = Membership(self._run_id)
        self.threshold: float | None = None
        self.tally = DecisionCounters()
        self._members = Members({EVERYBODY: self.membership.members(EVERYBODY)})
        self._members_revision = self.membership.revision

    def listens(self, identity: bytes, number: int, now_s: float) -> dict[str, Any] | None:
        """Register a multicast listener; return its connection details, or None if it gets unicast."""
        if self._open_broadcast is None:
            return None
        if self.broadcast is None:
            try:
                self.broadcast = self._open_broadcast(self._run_id)
            except (SegmentError, StartError) as error:  # the next listener tries again
                if self._unavailable is None:
                    log.warning("multicast is unavailable, so listeners get unicast: %s", error)
                self._unavailable = error.condition
                return None
            self._unavailable = None
        self.membership.listens(identity, number, now_s)
        facts = {"endpoint": self.broadcast.endpoint, "topics": self._run_id.hex()}
        return {**facts, "ring": self.broadcast.ring.facts}

    @property
    def sockets(self) -> list[zmq.Socket[bytes]]:
        """Sockets to poll before calling `hear`."""
        return [] if self.broadcast is None else [self.broadcast.socket]

    def hear(self) -> None:
        """Process topic subscriptions and unsubscriptions."""
        if self.broadcast is not None:
            for token, is_on in self.broadcast.subscriptions():
                (self.membership.token_seen if is_on else self.membership.token_lost)(token)

    def tick(self, now_s: float) -> None:
        """Send the invitations that are due."""
        if self.broadcast is not None:
            self.invite(self.membership.tick(now_s), now_s)

    def invite(self, invitations: list[Invitation], now_s: float) -> None:
        """Send invitations; a full connection is retried later and gets unicast meanwhile."""
        for one in invitations:
            try:
                if not self._send(one.identity, invite_frames(one.generation, one.groups, one.token)):
                    self.membership.invite_again(one.identity, now_s)
            except ConnectionError:
                continue

    @property
    def members(self) -> Members:
        """Current members of each group."""
        membership = self.membership
        if self._members_revision != membership.revision:
            groups = (EVERYBODY, *membership.current.members)
            self._members = Members({group: membership.members(group) for group in groups})
            self._members_revision = membership.revision
        return self._members

    def send(
        self,
        notified: NotificationBatch,
        source: Source,
        fields: dict[str, Any],
        locate: GroupLocator | None,
        counters: DeliveryCounters,
    ) -> Bools:
        """Multicast where worthwhile; return a mask of the notifications sent, bool[k].

        Parameters
        ----------
        notified : NotificationBatch
        source : Source
            With the notified events loaded.
        fields : dict
            Header fields of each record: ``publisher`` and ``batch_id``.
        locate : GroupLocator or None
            None: there are no groups.
        counters : DeliveryCounters
        """
        gone = np.zeros(len(notified.event), np.bool_)
        if self.broadcast is None or not self.members.size[EVERYBODY]:
            return gone
        if self.threshold is None:
            self.tally.unicasts += len(gone)
            return gone
        least = least_interested(self.members, self.threshold)
        first = notified.starts
        last = np.append(first[1:], len(notified.event))
        events, interested = notified.event[first], last - first
        worthy = np.flatnonzero(interested >= least)
        if not len(worthy):
            self.tally.unicasts += len(notified.event)
            return gone
        groups = np.full(len(events), UNICAST, np.int32)
        if locate is not None:  # an event wanted by all owners needs no cell lookup
            joined = notified.counts(self.members.holds(EVERYBODY, notified.number))
            worthy = worthy[joined[worthy] < self.members.size[EVERYBODY]]
            groups[worthy] = locate(events[worthy].tolist()) if len(worthy) else UNICAST
        ways = decide(notified, self.members, groups, self.threshold)
        counters.of_generation(self.membership.current.number)
        for place in np.flatnonzero(ways != UNICAST).tolist():
            group = int(ways[place])
            members = self.members.numbers[group]
            entries = np.arange(first[place], last[place])
            entries = entries[self.members.holds(group, notified.number[entries])]
            event_idx = int(events[place])
            head = {**fields, "event_index": event_idx, "event": orjson.Fragment(source.texts[event_idx])}
            pieces = encode_record(head, record_columns(notified, entries, source.catalogue))
            try:
                self.broadcast.send(pieces, self.membership.current.number, group)
            except LimitError:
                continue
            gone[entries] = True
            self.tally.record(len(members), len(entries))
            counters.group(group, members, notified.number[entries], sum(map(len, pieces)))
        self.tally.unicasts += len(gone) - int(np.count_nonzero(gone))
        return gone

    def status(self) -> dict[str, Any]:
        """Return the multicast status."""
        broadcast = self.broadcast
        return {
            "generation": self.membership.current.number,
            "groups": len(self.membership.current.members),
            "joined": int(self.members.size[EVERYBODY]),
            **self.tally.to_json(),
            "messages": 0 if broadcast is None else broadcast.message_count,
            "unavailable": self._unavailable,
        }

    def flush(self) -> None:
        """Wake the readers that have new records."""
        if self.broadcast is not None:
            self.broadcast.wake()

    def mark(self) -> int:
        """Tell the readers of messages that all records so far have been sent; return the mark's position."""
        return 0 if self.broadcast is None else self.broadcast.mark()

    def close(self) -> None:
        """Close the transport."""
        if self.broadcast is not None:
            self.broadcast.close()


def record_columns(notified: NotificationBatch, entries: I8, catalogue: CatalogueReader) -> Columns:
    """Return the record columns for ascending entries of one event."""
    chosen: I8 | slice
    match: I8 | slice
    if len(entries) and entries[-1] - entries[0] == len(entries) - 1:  # contiguous: the usual case
        first, last = int(entries[0]), int(entries[-1]) + 1
        chosen, match = slice(first, last), slice(int(notified.offsets[first]), int(notified.offsets[last]))
        offsets = notified.offsets[first : last + 1] - notified.offsets[first]
    else:
        chosen = entries
        sizes = np.diff(notified.offsets)[entries]
        offsets = np.zeros(len(entries) + 1, np.int64)
        np.cumsum(sizes, out=offsets[1:])
        match = np.repeat(notified.offsets[entries] - offsets[:-1], sizes) + np.arange(offsets[-1])
    id_offsets, ids = catalogue.subscription_ids(notified.rows[match])
    return Columns(
        notified.number[chosen], notified.sequence[chosen], offsets, notified.handles[match], id_offsets, ids
    )
