"""Byte-based backpressure for outgoing messages, per peer and in total.

ZeroMQ limits queued messages but not their size. Tracking every message would cost more than sending it, so
only occasional ones are tracked. Messages leave in order: once a tracked one is out, so are all earlier ones.
With fewer peers, tracking is sparser.

Half of the total limit is reserved for peers with a small backlog, so slow peers cannot starve them.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Protocol

FOLLOWED_SIZE_BYTES = 64 << 10
"""Minimum bytes between tracked messages; see `SendBacklog.is_due`."""
LATER_SHARE = 8
PEER_SIZE_BYTES_MAX = 128 << 20
ALL_SIZE_BYTES_MAX = 512 << 20
SHARES = 128  # a backlog below 1/SHARES of a limit counts as small
PEERS_MAX = 4_096


class Tracker(Protocol):
    """The part of `zmq.MessageTracker` used here."""

    @property
    def done(self) -> bool:
        """Whether the message has been sent."""


@dataclass(slots=True)
class _Peer:
    """Tracked messages, oldest first, each with the bytes since the previous one."""

    followed: deque[tuple[Tracker, int]] = field(default_factory=deque)
    followed_bytes: int = 0


class SendBacklog:
    """Counts the bytes in flight to each peer.

    Parameters
    ----------
    peer_size_bytes_max, all_size_bytes_max : int
        Per-peer and total limits, excluding bytes not yet tracked. A peer with no backlog may always be sent
        one message.
    """

    def __init__(
        self, peer_size_bytes_max: int = PEER_SIZE_BYTES_MAX, all_size_bytes_max: int = ALL_SIZE_BYTES_MAX
    ) -> None:
        self._peer_max = peer_size_bytes_max
        self._all_max = all_size_bytes_max
        self._peers: dict[bytes, _Peer] = {}  # peers with tracked messages
        # Bytes sent to each peer since its last tracked message.
        self._later: dict[bytes, int] = {}
        self.size_bytes = 0

    def has_room(self, identity: bytes, size_bytes: int) -> bool:
        """Return whether a message of this size may be sent to a peer."""
        peer = self._peers.get(identity)
        held = 0 if peer is None else peer.followed_bytes
        if held + size_bytes <= self._peer_max and self.size_bytes + size_bytes <= self._all_max // 2:
            return True
        self.release_sent()
        peer = self._peers.get(identity)
        held = 0 if peer is None else peer.followed_bytes
        if not held:
            return True
        little = held + size_bytes <= self._all_max // SHARES
        bound = self._all_max if little else self._all_max // 2
        return self.size_bytes + size_bytes <= bound and held + size_bytes <= self._peer_max

    def is_due(self, identity: bytes, size_bytes: int) -> bool:
        """Return whether the next message to a peer should be tracked."""
        little = min(self._peer_max // SHARES, self._all_max // (LATER_SHARE * (len(self._later) + 1)))
        return size_bytes + self._later.get(identity, 0) >= max(FOLLOWED_SIZE_BYTES, little)

    def sent(self, identity: bytes, size_bytes: int, tracker: Tracker | None) -> None:
        """Record a sent message, with its tracker if `is_due`."""
        later_bytes = self._later.get(identity, 0) + size_bytes
        if tracker is None:
            if len(self._later) >= PEERS_MAX and identity not in self._later:
                self._later.clear()  # disconnects are not reported, so most entries are stale
            self._later[identity] = later_bytes
            return
        self._later.pop(identity, None)
        peer = self._peers.get(identity)
        if peer is None:
            peer = self._peers[identity] = _Peer()
        peer.followed.append((tracker, later_bytes))
        peer.followed_bytes += later_bytes
        self.size_bytes += later_bytes

    def gone(self, identity: bytes) -> None:
        """Drop the backlog of a disconnected peer."""
        self._later.pop(identity, None)
        peer = self._peers.pop(identity, None)
        if peer is not None:
            self.size_bytes -= peer.followed_bytes

    def release_sent(self) -> None:
        """Release completed messages and drop peers without a backlog."""
        for identity, peer in list(self._peers.items()):
            while peer.followed and peer.followed[0][0].done:
                _, size_bytes = peer.followed.popleft()
                peer.followed_bytes -= size_bytes
                self.size_bytes -= size_bytes
            if not peer.followed:
                del self._peers[identity]
