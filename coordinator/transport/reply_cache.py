"""Caches recent replies so that retried requests are idempotent.

The key is the request id for a change and (publisher, batch id) for a batch. Each tenant has a part for
either kind, which is bounded by count and size, and evicts the oldest replies first. A busy tenant evicts a
batch's reply within a second, so `batch_marks` remembers for much longer that the batch has notified.
"""

import enum
import zlib
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

import msgspec
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import ClusterError, ProtocolError, PubSubError
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.transport.batch_marks import BatchMarks, Mark, mark_of
from pubsub_cluster.coordinator.transport.peers import split_identity
from pubsub_cluster.protocol.messages import MAGIC, Buffer, error_frames, reply_frames, unpacked

Key: TypeAlias = tuple[str, ...]
REPLIES_MAX = 4_096
REPLIES_SIZE_BYTES_MAX = 16 << 20
REPLY_KEPT_SIZE_BYTES_MAX = REPLIES_SIZE_BYTES_MAX // 4
HEADER_SIZE_BYTES_GUESS = 512
PACKED_FROM_SIZE_BYTES = 1_024
EARLIER_SENDERS_MAX = 64
"""Of one batch in progress. Further ones get no reply, and time out."""


class Reply(msgspec.Struct, frozen=True):
    """A reply without its request id.

    Attributes
    ----------
    fields : mapping
        Header fields of a good reply; unused when `error` is set.
    buffers : sequence of bytes-like
    error : PubSubError or None
    encoded : mapping of str to bytes, optional
        Further header fields, long ones: as JSON they take a fraction of the memory of dictionaries.
    is_packed : bool
        `encoded` is compressed.
    waits_for : int
        Record for durable receivers that must be durable first; 0: none.
    members : bytes
        Instead of `fields`, the JSON of the header's members. `buffers` then is one frame, in which buffers
        of `sizes` are packed.
    sizes : tuple of int
    """

    fields: Mapping[str, Any]
    buffers: Sequence[Buffer] = ()
    error: PubSubError | None = None
    encoded: Mapping[str, bytes] | None = None
    is_packed: bool = False
    waits_for: int = 0
    members: bytes = b""
    sizes: tuple[int, ...] = ()

    def __post_init__(self) -> None:
        if self.error is not None:
            self.error.detached()  # its frames hold the request, and often this reply: a reference cycle

    def header(self, request: str) -> Buffer:
        """Return the header frame that answers `request`."""
        if not self.members:
            return self.frames(request)[1]
        return b'{"op":"reply","request":%b,"ok":true,%b}' % (orjson.dumps(request), self.members)

    def frames(self, request: str) -> list[Buffer]:
        """Return the frames that answer `request`."""
        if self.error is not None:
            return error_frames(request, self.error)
        if self.members:
            return [MAGIC, self.header(request), *unpacked(self.buffers, list(self.sizes))]
        if self.encoded is None:
            return reply_frames(request, self.fields, self.buffers)
        unpack = zlib.decompress if self.is_packed else bytes
        encoded = {name: orjson.Fragment(unpack(value)) for name, value in self.encoded.items()}
        return reply_frames(request, {**self.fields, **encoded}, self.buffers)

    def packed(self) -> Reply:
        """Return the reply with large encoded fields compressed."""
        if self.encoded is None or sum(map(len, self.encoded.values())) < PACKED_FROM_SIZE_BYTES:
            return self
        encoded = {name: zlib.compress(value, 1) for name, value in self.encoded.items()}
        return msgspec.structs.replace(self, encoded=encoded, is_packed=True)

    def error_body(self) -> dict[str, Any]:
        """Return the error as a dictionary; empty for a good reply."""
        return self.error.to_dict() if self.error is not None else {}

    @property
    def size_bytes(self) -> int:
        """Memory footprint: estimated for `fields`, exact for the rest."""
        if self.members:
            return HEADER_SIZE_BYTES_GUESS + len(self.members) + len(self.buffers[0])
        size_bytes = HEADER_SIZE_BYTES_GUESS + sum(map(len, self.buffers))
        for value in self.fields.values():
            if type(value) is list or type(value) is dict:
                size_bytes += HEADER_SIZE_BYTES_GUESS * len(value)
        if self.encoded is not None:
            size_bytes += sum(map(len, self.encoded.values()))
        return size_bytes


def defect_error(condition: str, error: Exception) -> ClusterError:
    """Return what a client is told of an internal failure."""
    remedy = "This is a bug; please report it with the coordinator's log."
    return ClusterError(condition, seen=repr(error), remedy=remedy)


def defect(condition: str, error: Exception) -> Reply:
    """Return the error reply for an internal failure."""
    return Reply({}, error=defect_error(condition, error))


def change_reply(results: list[dict[str, Any]], version: int) -> Reply:
    """Return the answer to a request that changes the catalogue."""
    return Reply({"version": version}, encoded={"results": trimmed(orjson.dumps(results))})


_TOO_LARGE = Reply({})  # stands in for a reply that was sent but not kept


class Waiting(enum.Enum):
    """Marks a duplicate of a request in progress."""

    IN_PROGRESS = enum.auto()


class ReplyCache:
    """Recent replies by key, with the fingerprints of their requests."""

    def __init__(self) -> None:
        self._replies: RecentCache[tuple[Reply, object]] = RecentCache(REPLIES_MAX, REPLIES_SIZE_BYTES_MAX)
        self._waiting: dict[Key, tuple[bytes, str, object]] = {}  # connection, request and fingerprint
        self._earlier_senders: dict[Key, list[tuple[bytes, str]]] = {}
        self._marks = BatchMarks()
        self._unmarked: dict[Key, tuple[str, Mark]] = {}  # of the batches in progress, with their tenants

    def begin(
        self, key: Key, identity: bytes, request: str, fingerprint: object = None
    ) -> Reply | Waiting | None:
        """Register a request.

        Returns
        -------
        Reply, Waiting or None
            The stored reply; `Waiting.IN_PROGRESS` when the same request is being worked on (its reply will
            go to the last connection that asked, and to `earlier_senders`); None when the request is new.

        Raises
        ------
        ProtocolError
            The key is known with another `fingerprint`, which identifies a batch's content.
        """
        stored, waiting = self._replies.get(key), self._waiting.get(key)
        if (known := stored or waiting) is not None and known[-1] != fingerprint:
            raise ProtocolError(
                "the batch id was already used for a batch with different events or options",
                seen=key[-1],
                remedy="Give each batch a new batch_id, or omit it. Repeat one only to retry the same batch.",
            )
        if stored is not None and stored[0] is not _TOO_LARGE:
            return stored[0]
        self._waiting[key] = identity, request, fingerprint
        if waiting is not None:
            if key[0] == "batch" and waiting[1] != request:
                earlier = self._earlier_senders.setdefault(key, [])
                earlier.append(waiting[:2])
                del earlier[:-EARLIER_SENDERS_MAX]
            return Waiting.IN_PROGRESS
        # With the credential, no account can mark another's future batches, and so silence them.
        if key[0] == "batch" and (
            mark := mark_of(split_identity(identity)[0], key[1], key[2], request, fingerprint)
        ):
            self._unmarked[key] = tenant_of(key[1]), mark
        return None

    def earlier_senders(self, key: Key) -> Sequence[tuple[bytes, str]]:
        """Return and forget the other requests that sent a batch while it was in progress."""
        return self._earlier_senders.pop(key, ())

    def was_answered(self, key: Key) -> bool:
        """Return whether a request that has begun was carried out before, although its reply is not kept."""
        place = self._unmarked.get(key)
        return (place is not None and self._marks.has(*place)) or self._replies.get(key) is not None

    def has_succeeded(self, key: Key) -> bool:
        """Return whether a request is known to have had a good reply."""
        stored = self._replies.get(key)
        return stored is not None and stored[0].error is None

    def finish(self, key: Key, reply: Reply, keep: bool = True) -> tuple[bytes, str]:
        """Store the reply (unless it says "try again"); return the connection and request that wait."""
        identity, request, fingerprint = self._waiting.pop(key)
        if (place := self._unmarked.pop(key, None)) is not None and keep and reply.error is None:
            self._marks.add(*place)
        if keep and self._replies.get(key) is None:
            if reply.encoded is not None:
                reply = reply.packed()
            if (size_bytes := reply.size_bytes) > REPLY_KEPT_SIZE_BYTES_MAX:
                reply, size_bytes = _TOO_LARGE, _TOO_LARGE.size_bytes
            party = (key[0], tenant_of(key[2])) if key[0] == "change" else tenant_of(key[1])
            self._replies.add(party, key, (reply, fingerprint), size_bytes)
        return identity, request
