"""Matches payloads against a catalogue in plain Python, until the kernels are loaded.

`Engine`, `SharedIndex` and the workers share it. It does not import Numba. The work comes in steps, each of
which estimates the rest, so that a caller can attend to others or leave the batch to the kernels.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from itertools import repeat
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.form_set import EVENTS_AT_ONCE, FormSet
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.rows import is_visible
from pubsub_cluster.shm.catalogue.tenants import RowTenants

COMPILING_S = 30.0
"""About what compiling the kernels takes. A batch that would take Python longer waits for them."""
ROW_S, EVENT_S, BYTE_S = 15e-6, 4e-6, 30e-9
"""The least that reading takes. Once a step is done, its own time gives a better estimate."""
ROWS_AT_ONCE = 512
VALUES_AT_ONCE = 1 << 16
"""Each distinct value of some events takes a bit for each of them."""

type Steps[T] = Generator[float, None, T]
"""Work that yields the CPU seconds that it expects still to need. A step may raise `OutOfTime`."""
_NO_ROWS = np.zeros(0, np.int32)


class MatchedRows(NamedTuple):
    """The rows of event i are ``rows[offsets[i]:offsets[i + 1]]``, in handle order."""

    offsets: I8
    rows: I4
    refused: dict[int, EventError]


class Batch(NamedTuple):
    """A checked payload, and the state of a catalogue to match it against.

    If tenants must be kept apart, `tenants` has those of the rows and the key of each event.
    """

    payload: Payload
    schema: Schema
    limits: Limits
    reader: CatalogueReader
    counts: CatalogueCounts
    version: int
    now_us: int
    tenants: tuple[RowTenants, list[int]] | None = None

    def visible(self, rows: I4) -> I4:
        """Return those of some rows that the batch sees."""
        rows = rows[rows < self.counts.rows]
        return rows[is_visible(self.reader.columns, rows, self.counts.windows, self.version, self.now_us)]


class _Events(NamedTuple):
    positions: list[int]
    values: list[FlatEvent]


class PlainMatcher:
    """The rows of one catalogue. A row is read when a batch of its tenant first sees it.

    The steps of several batches may alternate.
    """

    def __init__(self) -> None:
        self._row_count = 0
        self._unread: dict[int, I4] = {}  # by tenant
        self._read: set[int] = set()
        self._forms: dict[int, FormSet] = defaultdict(FormSet)

    def steps(self, batch: Batch, check_count: Callable[[int], None]) -> Steps[MatchedRows]:
        """Match a batch. `check_count` gets the number of matches so far, and may raise an error."""
        event_count = batch.payload.header["event_count"]
        left_s = max(EVENT_S * event_count, BYTE_S * batch.payload.size_bytes)
        yield left_s
        self._follow(batch)
        for tenant in {0} if batch.tenants is None else set(batch.tenants[1]):
            if tenant in self._unread:
                yield from (left_s + more_s for more_s in self._reading(batch, tenant))
        refused: dict[int, EventError] = {}
        found, total, spent_s, started_s = [], 0, 0.0, time.thread_time()
        for stop, by_tenant in _groups(batch, refused):
            for tenant, events in by_tenant.items():
                if sets := self._forms[tenant].matches(events.values):
                    rows = batch.visible(np.fromiter(sets, np.int32, len(sets)))
                    own = [sets[row] for row in rows.tolist()]
                    check_count(total := total + sum(map(int.bit_count, own)))
                    found.append(_pairs(rows, own, events.positions))
            if stop < event_count:
                spent_s += time.thread_time() - started_s
                yield spent_s * (event_count - stop) / stop
                started_s = time.thread_time()
        if not total:
            return MatchedRows(np.zeros(event_count + 1, np.int64), _NO_ROWS.copy(), refused)
        positions, rows = found[0] if len(found) == 1 else map(np.concatenate, zip(*found, strict=True))
        order = np.lexsort((batch.reader.columns.handle[rows], positions))
        return MatchedRows(positions[order].searchsorted(np.arange(event_count + 1)), rows[order], refused)

    def _follow(self, batch: Batch) -> None:
        if batch.counts.rows <= self._row_count:
            return
        rows = np.arange(self._row_count, batch.counts.rows, dtype=np.int32)
        keys = np.zeros(len(rows), np.int64) if batch.tenants is None else batch.tenants[0].of(rows)
        order = keys.argsort(kind="stable")
        tenants, starts = np.unique(keys[order], return_index=True)
        for tenant, own in zip(tenants.tolist(), np.split(rows[order], starts[1:]), strict=True):
            self._unread[tenant] = np.append(self._unread.get(tenant, _NO_ROWS), own)
        self._row_count = batch.counts.rows

    def _reading(self, batch: Batch, tenant: int) -> Iterator[float]:
        if not len(wanted := batch.visible(self._unread[tenant])):
            return
        forms, reader, row_s, spent_s = self._forms[tenant], batch.reader.remembering(), ROW_S, 0.0
        for first in range(0, len(wanted), ROWS_AT_ONCE):
            yield row_s * (len(wanted) - first)
            started_s = time.thread_time()
            for row in wanted[first : first + ROWS_AT_ONCE].tolist():
                if row not in self._read:
                    forms.add(row, reader.normal_form(row))
                    self._read.add(row)
            spent_s += time.thread_time() - started_s
            row_s = spent_s / (first + ROWS_AT_ONCE)
        unread = self._unread.pop(tenant, _NO_ROWS)
        if len(left := unread[np.isin(unread, wanted, invert=True, kind="table")]):
            self._unread[tenant] = left


def _groups(batch: Batch, refused: dict[int, EventError]) -> Iterator[tuple[int, dict[int, _Events]]]:
    """Yield the accepted events in groups, by tenant, each with the position after it. Fill `refused`."""
    payload, group, first, value_count = batch.payload, dict[int, _Events](), 0, 0
    keys = repeat(0) if batch.tenants is None else batch.tenants[1]
    events = flat_events(payload, batch.schema, batch.limits)
    for at, (event, tenant) in enumerate(zip(events, keys, strict=False)):
        if isinstance(event, EventError):
            event.fields["event_index"] = at
            refused[at] = event.detached()
        elif at not in payload.refused:
            if batch.tenants is not None:
                event[TENANT_ATTRIBUTE] = (tenant,)  # replaces any that the publisher supplied
            own = group.get(tenant) or group.setdefault(tenant, _Events([], []))
            own.positions.append(at)
            own.values.append(event)
            value_count += sum(map(len, event.values()))
        if at + 1 - first == EVENTS_AT_ONCE or value_count >= VALUES_AT_ONCE:
            yield at + 1, group
            group, first, value_count = {}, at + 1, 0
    yield payload.header["event_count"], group


def _pairs(rows: I4, sets: list[int], positions: list[int]) -> tuple[I8, I4]:
    """Return the position and the row of each match, given each row's set of the events at `positions`."""
    if len(positions) == 1:
        return np.full(len(rows), positions[0], np.int64), rows
    size_bytes = -(-len(positions) // 8)
    octets = np.frombuffer(b"".join([one.to_bytes(size_bytes, "little") for one in sets]), np.uint8)
    filled = np.flatnonzero(octets)
    octet_idx, bit = np.divmod(np.flatnonzero(np.unpackbits(octets[filled], bitorder="little")), 8)
    row_idx, event_idx = np.divmod(8 * filled[octet_idx] + bit, 8 * size_bytes)
    return np.array(positions, np.int64)[event_idx], rows[row_idx]
