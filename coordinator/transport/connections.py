"""What the coordinator keeps of its clients' connections: which are replaced, and which have lost a reply.

A client that gives up a connection cannot take back what it has sent. The network or a proxy may deliver that
after the requests of the next connection, and so undo them. A client therefore numbers its connections in
`hello`, and its requests are taken only from the newest.
"""

import re
import zlib
from dataclasses import dataclass

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.coordinator.transport.peers import identity_of, split_identity
from pubsub_cluster.protocol.messages import CONNECTION_MARK

CLIENTS_MAX = 16_384
"""Of each account, so many of the clients that have reconnected are remembered; a first connection is not."""
LOSS_COUNTERS = 4_096  # connections that share one may resend a slow request needlessly
_NUMBERED = re.compile(rf"(.{{1,64}}){CONNECTION_MARK}([0-9]{{1,18}})")
_CLIENTS_REQUEST = re.compile(r"([0-9a-f]{16})-[0-9]+")


def sender_of(identity: bytes, request: str) -> bytes:
    """Return an identity that outlasts a reconnection, if the request's id names its client."""
    found = _CLIENTS_REQUEST.fullmatch(request)
    return identity if found is None else identity_of(split_identity(identity)[0], found[1].encode())


@dataclass(slots=True)
class _Newest:
    number: int
    identity: bytes


class Connections:
    """Disconnects are not reported, so nothing here grows with the number of connections."""

    def __init__(self) -> None:
        # Also by credential, so that no account can shut out another's client.
        self._newest: RecentCache[_Newest] = RecentCache(CLIENTS_MAX, CLIENTS_MAX)
        self._has_replaced = False
        self._losses = [0] * LOSS_COUNTERS

    def greeted(self, identity: bytes, client: object) -> None:
        """Take the field ``client`` of a `hello`. That of an older connection may come late, too."""
        if not isinstance(client, str) or (found := _NUMBERED.fullmatch(client)) is None:
            return
        credential, number = split_identity(identity)[0], int(found[2])
        if (newest := self._newest.get(key := (credential, found[1]))) is None:
            self._newest.add(credential, key, _Newest(number, identity), 1)
            self._has_replaced = True
        elif number > newest.number:
            newest.number, newest.identity = number, identity

    def check(self, identity: bytes, request: str) -> None:
        """Raise `ProtocolError` if the client that the request's id names has a newer connection."""
        if self._has_replaced:
            newest = self._newest.get((split_identity(identity)[0], request.rpartition("-")[0]))
            if newest is not None and newest.identity != identity:
                raise ProtocolError(
                    "the request came on a connection that its client has replaced",
                    remedy="Send it on the newest connection.",
                )

    def note_loss(self, identity: bytes) -> None:
        """Note that a message for a connection could not be sent."""
        self._losses[zlib.crc32(identity) % LOSS_COUNTERS] += 1

    def losses(self, identity: bytes) -> int:
        """Return a number that changes whenever a message for this connection could not be sent."""
        return self._losses[zlib.crc32(identity) % LOSS_COUNTERS]
