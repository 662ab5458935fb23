"""A bounded store of events that remain valid for some time. It uses no clock or socket.

RR-4089, section 1: a publish/subscribe system "stores both valid subscriptions and valid events", and
evaluates each new subscription against the valid events.

Batches are buffered until a query arrives or the buffer fills, and then form a *part*. It is merged with
earlier parts of similar size, up to `PART_EVENTS_MAX` events, so there are few parts and each event is copied
a logarithmic number of times. A part is compacted once half of its events are gone.

Each tenant has its own parts, so a query never reads another's events.
"""

from __future__ import annotations

import heapq
import itertools
from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import numpy.typing as npt
import orjson

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import DEFAULT_TENANT, tenant_of, unqualified
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import column_views, decode_payload, events_as_json
from pubsub_cluster.workers.retained.columns import Block, block_of, joined, selected
from pubsub_cluster.workers.retained.messages import Counts
from pubsub_cluster.workers.retained.query import events_of

if TYPE_CHECKING:
    from pubsub_cluster.workers.retained.checks import RetainedCheck

PART_EVENTS_MAX = 1 << 16
WAITING_EVENTS_MAX = 4_096
MERGE_FACTOR = 2
HEAP_SIZE_MIN = 1_024
VIEWS_EVENTS_MIN = 256
BATCH_OVERHEAD_BYTES = 512  # the Python objects of one batch


@dataclass(slots=True, eq=False)
class Batch:
    """A retained batch.

    Attributes
    ----------
    publisher, batch_id : str
    version, accepted_us : int
        The moment of its acceptance.
    valid_until : int
        Microseconds since the epoch.
    header, buffers
        Its payload, as published; the buffers are released on expiry or eviction.
    event_idx : int32[k]
        The events that were not refused, ascending.
    size_bytes : int
        Of payload and columns.
    until_us : int
        When it ends, by its validity or by its age.
    is_live : bool
    views : sequence, optional
        Cached column views of a large batch, for extracting single events.
    """

    publisher: str
    batch_id: str
    version: int
    accepted_us: int
    valid_until: int
    header: dict[str, Any]
    buffers: Sequence[bytes]
    event_idx: npt.NDArray[np.int32] = field(default_factory=lambda: np.zeros(0, np.int32))
    size_bytes: int = 0
    until_us: int = 0
    is_live: bool = True
    views: Sequence[Any] | None = None
    tenant: str = field(init=False)

    def __post_init__(self) -> None:
        self.tenant = tenant_of(self.publisher)


class RetainedMatch(NamedTuple):
    """A retained event that a subscription matches: event `event_idx` of a batch."""

    batch: Batch
    event_idx: int


def matches_as_json(matches: Sequence[RetainedMatch]) -> list[bytes]:
    """Serialise matches for the subscriber, decoding the events of each batch together."""
    texts: list[bytes] = []
    for batch, some in itertools.groupby(matches, key=lambda one: one.batch):
        event_idxs = [one.event_idx for one in some]
        events = events_as_json(batch.header, batch.buffers, event_idxs, batch.views)
        for event_idx, event in zip(event_idxs, events, strict=True):
            fields = {
                "publisher": unqualified(batch.publisher),
                "batch_id": batch.batch_id,
                "event_index": event_idx,
                "accepted_at": batch.accepted_us,
                "valid_until": batch.valid_until,
                "event": orjson.Fragment(event),
            }
            texts.append(trimmed(orjson.dumps(fields)))
    return texts


@dataclass(slots=True)
class _Part:
    block: Block
    batches: list[Batch]
    start: npt.NDArray[np.int64]  # of the events of each batch, and the end

    @property
    def live_count(self) -> int:
        return sum(len(batch.event_idx) for batch in self.batches if batch.is_live)

    def confirmed(self, events: I8, check: RetainedCheck) -> I8:
        """Return those of some live, ascending events that pass a check."""
        bounds, kept = events.searchsorted(self.start), [events[:0]]
        for place in np.flatnonzero(np.diff(bounds)).tolist():
            batch, mine = self.batches[place], events[bounds[place] : bounds[place + 1]]
            kept.append(
                mine[check.confirm(batch.header, batch.buffers, batch.event_idx[mine - self.start[place]])]
            )
        return np.concatenate(kept)


@dataclass(slots=True)
class _TenantEvents:
    parts: list[_Part] = field(default_factory=list)
    waiting: list[tuple[Block, Batch]] = field(default_factory=list)
    waiting_events: int = 0
    live: OrderedDict[Batch, None] = field(default_factory=OrderedDict)  # oldest first
    event_count: int = 0
    size_bytes: int = 0

    def join(self) -> None:
        """Turn the buffered batches into a part, merging earlier parts of similar size."""
        waiting, self.waiting, self.waiting_events = self.waiting, [], 0
        waiting = [entry for entry in waiting if entry[1].is_live]
        if not waiting:
            return
        blocks = [block for block, _ in waiting]
        batches = [batch for _, batch in waiting]
        event_count = sum(block.event_count for block in blocks)
        while self.parts:
            last = self.parts[-1]
            before = last.block.event_count
            if before >= MERGE_FACTOR * event_count or before + event_count > PART_EVENTS_MAX:
                break
            self.parts.pop()
            blocks.insert(0, last.block)
            batches = last.batches + batches
            event_count += before
        self.parts.append(_part(joined(blocks), batches))

    def compact(self) -> None:
        """Drop empty parts and rewrite those that are at most half live."""
        self.waiting = [entry for entry in self.waiting if entry[1].is_live]
        kept: list[_Part] = []
        for part in self.parts:
            live = part.live_count
            if not live:
                continue
            if 2 * live <= part.block.event_count:
                alive = np.array([batch.is_live for batch in part.batches])
                block = selected(part.block, np.repeat(alive, np.diff(part.start)))
                part = _part(block, [batch for batch in part.batches if batch.is_live])
            kept.append(part)
        self.parts = kept


class RetainedEvents:
    """All retained events.

    Parameters
    ----------
    schema : Schema
    limits : Limits
    events_max, size_bytes_max : int
        Beyond it, the tenant that holds the most loses its oldest batches.
    age_us : int
        A batch is dropped so long after its acceptance.
    """

    def __init__(
        self, schema: Schema, limits: Limits, events_max: int, size_bytes_max: int, age_us: int
    ) -> None:
        self.schema, self._limits = schema, limits
        self._events_max, self._size_bytes_max, self._age_us = events_max, size_bytes_max, age_us
        self._tenants: dict[str, _TenantEvents] = defaultdict(_TenantEvents)
        self._by_end: list[tuple[int, int, Batch]] = []
        self._number = self._batch_count = 0
        self._events = self._size_bytes = self._retained = self._expired = self._dropped = 0

    @property
    def counts(self) -> Counts:
        """Retention statistics."""
        return Counts(self._events, self._size_bytes, self._retained, self._expired, self._dropped)

    def add(self, batch: Batch, now_us: int) -> None:
        """Retain the good events of a batch.

        Raises
        ------
        PubSubError
            The payload cannot be read; nothing is kept of it.
        """
        raw = decode_payload(batch.header, batch.buffers, self.schema, self._limits)
        block = block_of(raw)
        batch.event_idx = np.arange(raw.event_count, dtype=np.int32)
        if raw.refused:
            good = np.ones(raw.event_count, np.bool_)
            good[list(raw.refused)] = False
            block, batch.event_idx = selected(block, good), batch.event_idx[good]
        if not len(batch.event_idx):
            return
        if len(batch.event_idx) >= VIEWS_EVENTS_MIN:
            batch.views = column_views(batch.header, batch.buffers)
        batch.until_us = min(batch.valid_until, batch.accepted_us + self._age_us)
        batch.size_bytes = BATCH_OVERHEAD_BYTES + block.size_bytes + sum(map(len, batch.buffers))
        self._events += len(batch.event_idx)
        self._retained += len(batch.event_idx)
        self._size_bytes += batch.size_bytes
        own = self._tenants[batch.tenant]
        own.live[batch] = None
        own.event_count += len(batch.event_idx)
        own.size_bytes += batch.size_bytes
        self._batch_count += 1
        self._number += 1
        heapq.heappush(self._by_end, (batch.until_us, self._number, batch))
        if len(self._by_end) > 2 * self._batch_count + HEAP_SIZE_MIN:  # mostly batches that were dropped
            self._by_end = [entry for entry in self._by_end if entry[2].is_live]
            heapq.heapify(self._by_end)
        own.waiting.append((block, batch))
        own.waiting_events += len(batch.event_idx)
        self._evict(now_us)
        if own.waiting_events >= WAITING_EVENTS_MAX:
            own.join()

    def tick(self, now_us: int) -> None:
        """Drop expired events and compact the parts."""
        self._evict(now_us)
        for own in self._tenants.values():
            own.compact()

    def matching(
        self, form: NormalForm, version: int, now_us: int, told_max: int, tenant: str = DEFAULT_TENANT
    ) -> tuple[int, list[RetainedMatch]]:
        """Return the number of matching events, and the newest `told_max` of them in acceptance order.

        Only the tenant's events that were accepted before `version` and are valid at `now_us` count.
        """
        if (own := self._tenants.get(tenant)) is None:
            return 0, []
        own.join()
        count = 0
        found: deque[tuple[_Part, npt.NDArray[np.int64]]] = deque()
        check = self._check_of(form)
        for part in own.parts:
            events = events_of(part.block, form)
            if not len(events):
                continue
            seen = np.array(
                [
                    batch.is_live and batch.version < version and batch.until_us > now_us
                    for batch in part.batches
                ]
            )
            if not seen.all():
                events = events[np.repeat(seen, np.diff(part.start))[events]]
            if check is not None:
                events = part.confirmed(events, check)
            count += len(events)
            found.append((part, events))
        matches: deque[RetainedMatch] = deque()
        for part, events in reversed(found):
            remaining = told_max - len(matches)
            if remaining <= 0:
                break
            for event in reversed(events[-remaining:].tolist()):
                place = int(np.searchsorted(part.start, event, side="right")) - 1
                batch = part.batches[place]
                matches.appendleft(RetainedMatch(batch, int(batch.event_idx[event - int(part.start[place])])))
        return count, list(matches)

    def _check_of(self, form: NormalForm) -> RetainedCheck | None:
        if check_of(form) is None:
            return None
        from pubsub_cluster.workers.retained.checks import RetainedCheck  # imports Numba

        return RetainedCheck(form, self.schema, self._limits)

    def _evict(self, now_us: int) -> None:
        while self._by_end and (self._by_end[0][0] <= now_us or not self._by_end[0][2].is_live):
            batch = heapq.heappop(self._by_end)[2]
            if batch.is_live:
                self._release(batch, is_expired=batch.valid_until <= now_us)
        while self._events > self._events_max or self._size_bytes > self._size_bytes_max:
            usage = attrgetter("event_count" if self._events > self._events_max else "size_bytes")
            self._release(next(iter(max(self._tenants.values(), key=usage).live)), is_expired=False)

    def _release(self, batch: Batch, is_expired: bool) -> None:
        batch.is_live, batch.buffers, batch.views = False, (), None
        self._events -= len(batch.event_idx)
        self._size_bytes -= batch.size_bytes
        self._batch_count -= 1
        own = self._tenants[batch.tenant]
        own.event_count -= len(batch.event_idx)
        own.size_bytes -= batch.size_bytes
        del own.live[batch]
        if not own.live:
            del self._tenants[batch.tenant]
        if is_expired:
            self._expired += len(batch.event_idx)
        else:
            self._dropped += len(batch.event_idx)


def _part(block: Block, batches: list[Batch]) -> _Part:
    start = np.zeros(len(batches) + 1, np.int64)
    np.cumsum([len(batch.event_idx) for batch in batches], out=start[1:])
    return _Part(block, batches, start)
