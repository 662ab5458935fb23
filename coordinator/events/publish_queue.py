"""Queues small publications and coalesces them into batches.

Every batch has a fixed cost: a chunk, two messages, two process wake-ups and a call of each kernel. While the
workers are busy, small requests therefore wait and are coalesced into a *group*. No timer collects them,
because a timer would delay every event; groups grow only when the workers fall behind. Rows combine with rows
of the same format, and dense columns with the same shape. Each publication keeps its own id, reply and event
indices.

Publishers are served round-robin, each in arrival order.

If a group fails (too many matches, a worker crash), the culprit is unknown. Its members are retried
individually, ahead of newer requests.

Without coalescing, a stream of single events takes 2.8 times as long.
"""

import math
from array import array
from collections import OrderedDict, deque
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any

import msgspec
import numpy as np
import orjson

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.base.tenants import DEFAULT_TENANT, tenant_key
from pubsub_cluster.coordinator.events.batch_headers import BatchShape
from pubsub_cluster.protocol.batch.tenants import TENANTS_FIELD
from pubsub_cluster.protocol.messages import Answer, Buffer

SMALL_EVENTS_MAX = 64
SMALL_SIZE_BYTES_MAX = 64 << 10
GROUP_EVENTS_MAX = 512
GROUP_COLUMNS_VALUES_MAX = 384 << 10
"""Also applies to one publication, since clients may coalesce too (`client.coalescing`)."""
WAITING_MAX = 4_096
WAITING_SIZE_BYTES_MAX = 32 << 20
OWN_SHARE = 0.5  # fraction of both limits open to a publisher that is already queued
BUSY_RETRY_AFTER_S = 0.005


class Publication(msgspec.Struct, gc=False):
    """A validated publish request that awaits its reply.

    Attributes
    ----------
    key : tuple of str
        Reply cache key, ending in the qualified publisher and batch id.
    answer : Answer
    ids : bool
    at : int or None
        Timestamp, if the clock is injected.
    form : BatchShape
        The parsed header.
    frames : sequence of bytes-like
        The buffers, or one frame that has them all.
    size_bytes : int
        Total size of the buffers.
    alone : bool
        Set after its group failed, to prevent coalescing it again.
    valid_until : int or None
        Its events are retained until then.
    is_repeat : bool
        It is matched again only because its reply was too large to cache; nobody is notified.
    is_dry_run : bool
        It is only answered: not delivered, counted or sampled. Implies `alone`.
    received_s : float
        When it arrived, on the monotonic clock.
    fingerprint : int
        Of the content (`coordinator.events.intake.fingerprint`).
    tenant : str
    owner : str or None
        The qualified owner to whom the sender is confined. The reply has only that owner's matches.
    wants_beat : bool
        Its reply names the tenant's beat, if there is one (`coordinator.events.linger`).
    held_until_s : float
        It may wait until then for the other batches of its beat.
    is_watched : bool
        Its tenant has a queue with `watch`. Its first batch then only serves to validate its events.
    """

    key: tuple[str, ...]
    answer: Answer
    ids: bool
    at: int | None
    form: BatchShape
    frames: Sequence[Buffer]
    size_bytes: int
    alone: bool = False
    valid_until: int | None = None
    is_repeat: bool = False
    is_dry_run: bool = False
    received_s: float = 0.0
    fingerprint: int = 0
    tenant: str = DEFAULT_TENANT
    owner: str | None = None
    wants_beat: bool = False
    held_until_s: float = -math.inf
    is_watched: bool = False

    @property
    def buffers(self) -> Sequence[Buffer]:
        """The buffers of the payload."""
        return self.form.buffers(self.frames)

    @property
    def small(self) -> bool:
        """Whether it is small enough to coalesce."""
        form = self.form
        if form.is_dense:
            return form.value_count <= GROUP_COLUMNS_VALUES_MAX
        return (
            form.event_count <= SMALL_EVENTS_MAX
            and form.format != "columns"
            and self.size_bytes <= SMALL_SIZE_BYTES_MAX
        )

    def goes_with(self, other: Publication) -> bool:
        """Return whether the two publications can be coalesced, ignoring size."""
        if (self.is_watched or other.is_watched) and (self.tenant, self.is_watched) != (
            other.tenant,
            other.is_watched,
        ):
            return False
        mine, others = self.form, other.form
        alike = mine is others or (mine.format == others.format and not (mine.is_dense or others.is_dense))
        return (
            alike and mine.times == others.times and self.at == other.at and not (self.alone or other.alone)
        )


class PublishQueue:
    """Small publications, served round-robin by publisher and FIFO within each.

    Parameters
    ----------
    group_size_bytes_max : int
        Maximum total buffer size of a group, which must fit in a chunk.
    """

    def __init__(self, group_size_bytes_max: int) -> None:
        self._group_size_bytes_max = group_size_bytes_max
        self._waiting: OrderedDict[str, deque[Publication]] = OrderedDict()  # by publisher
        self._returned: deque[Publication] = deque()
        self._count = self._size_bytes = 0

    def __len__(self) -> int:
        """Return the number of queued publications."""
        return self._count

    def __iter__(self) -> Iterator[Publication]:
        """Iterate over the queued publications."""
        return chain(self._returned, *self._waiting.values())

    @property
    def is_short(self) -> bool:
        """Whether so little is waiting that a batch's fixed cost would outweigh matching it."""
        return self._size_bytes < SMALL_SIZE_BYTES_MAX

    def add(self, publication: Publication) -> None:
        """Queue a publication.

        Raises
        ------
        BusyError
            The queue is full. Half of it is reserved for each publisher's first publication.
        """
        publisher = publication.key[1]
        waiting = self._waiting.get(publisher)
        share = 1 if waiting is None else OWN_SHARE
        size_bytes = self._size_bytes + publication.size_bytes
        if self._count + 1 > share * WAITING_MAX:
            raise _full("small batches", self._count + 1, share * WAITING_MAX)
        if size_bytes > share * WAITING_SIZE_BYTES_MAX:
            raise _full("bytes of small batches", size_bytes, share * WAITING_SIZE_BYTES_MAX)
        if waiting is None:
            waiting = self._waiting[publisher] = deque()
        waiting.append(publication)
        self._count += 1
        self._size_bytes = size_bytes

    def put_back(self, group: Sequence[Publication]) -> None:
        """Requeue the members of a failed group at the front, to be retried individually."""
        for publication in reversed(group):
            publication.alone = True
            self._returned.appendleft(publication)
            self._size_bytes += publication.size_bytes
        self._count += len(group)

    def take(self) -> list[Publication]:
        """Remove and return the next group; the queue must not be empty."""
        if self._count == 1 and self._waiting:
            self._count = self._size_bytes = 0
            return list(self._waiting.popitem()[1])
        group = [self._returned.popleft()] if self._returned else self._next_group()
        self._count -= len(group)
        self._size_bytes -= sum([publication.size_bytes for publication in group])
        return group

    def take_except(self, publishers: set[str]) -> list[Publication]:
        """Like `take`, but pass over some publishers; empty if only they are waiting."""
        by_publisher = {name: self._waiting.pop(name) for name in list(self._waiting) if name in publishers}
        returned = [one for one in self._returned if one.key[1] in publishers]
        self._returned = deque(one for one in self._returned if one.key[1] not in publishers)
        group = self.take() if self._returned or self._waiting else []
        self._waiting.update(by_publisher)
        self._returned += returned
        return group

    def has(self, publisher: str) -> bool:
        """Return whether a publisher has a publication here."""
        return publisher in self._waiting or any(one.key[1] == publisher for one in self._returned)

    def take_own(self, publisher: str) -> list[Publication]:
        """Like `take`, but only of one publisher."""
        return self.take_except({*self._waiting, *(one.key[1] for one in self._returned)} - {publisher})

    def _next_group(self) -> list[Publication]:
        by_publisher = self._waiting
        first = next(iter(by_publisher.values()))[0]
        group: list[Publication] = []
        free_extent = GROUP_COLUMNS_VALUES_MAX if first.form.is_dense else GROUP_EVENTS_MAX
        free_bytes = self._group_size_bytes_max
        passed: list[tuple[str, deque[Publication]]] = []  # incompatible; they come first next time
        while by_publisher:
            publisher, waiting = next(iter(by_publisher.items()))
            publication = waiting[0]
            if group:
                if not first.goes_with(publication):
                    passed.append((publisher, by_publisher.pop(publisher)))
                    continue
                if publication.form.extent > free_extent or publication.size_bytes > free_bytes:
                    break
            group.append(waiting.popleft())
            free_extent -= publication.form.extent
            free_bytes -= publication.size_bytes
            if not waiting:
                del by_publisher[publisher]
            elif len(by_publisher) > 1:
                by_publisher.move_to_end(publisher)
        for publisher, waiting in reversed(passed):
            by_publisher[publisher] = waiting
            by_publisher.move_to_end(publisher, last=False)
        return group


def _full(what: str, seen: int, limit: float) -> BusyError:
    return BusyError(
        f"too many {what} are waiting for a worker",
        seen=seen,
        limit=int(limit),
        remedy="Retry after `retry_after_s`, or publish larger batches.",
        retry_after_s=BUSY_RETRY_AFTER_S,
    )


def tenant_fields(group: Sequence[Publication]) -> dict[str, Any]:
    """Return the header field with the events' tenants; none if all belong to the default tenant."""
    if not any([publication.tenant != DEFAULT_TENANT for publication in group]):
        return {}
    return {
        TENANTS_FIELD: [[tenant_key(one.tenant) for one in group], [one.form.event_count for one in group]]
    }


def joined(group: Sequence[Publication]) -> tuple[bytes, Sequence[Buffer]]:
    """Concatenate a group of row payloads; return the JSON header and buffers."""
    tenants = tenant_fields(group)
    if len(group) == 1:
        form = group[0].form
        return orjson.dumps(form.batch | tenants) if tenants else form.batch_json, group[0].buffers
    header, buffers = joined_rows(group)
    return orjson.dumps(header | tenants), buffers


def joined_rows(group: Sequence[Publication]) -> tuple[dict[str, Any], list[Buffer]]:
    """Return the header and the buffers of one publication, or of several with row payloads."""
    if len(group) == 1:
        return dict(group[0].form.batch), list(group[0].buffers)
    offsets = [0]
    documents: list[Buffer] = []
    for publication in group:
        mine, events = publication.buffers
        if len(mine) == 16:
            offsets.append(offsets[-1] + len(events))
        else:
            offsets += (np.frombuffer(mine, np.int64)[1:] + offsets[-1]).tolist()
        documents.append(events)
    header = {**group[0].form.batch, "event_count": len(offsets) - 1}
    return header, [array("q", offsets).tobytes(), b"".join(documents)]
