"""Finds the present state of the rules that a decision concerns, and tests their `clear_when`."""

from __future__ import annotations

import functools
from collections.abc import Collection
from typing import NamedTuple

import msgspec
import numpy as np
import pyarrow as pa

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.recovery import is_outdated, is_tested
from pubsub_cluster.alerts.timeline import NEVER, Gaps
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.pipeline.directory import NO_ROW, REMOVED, UNCONDITIONAL, Directory
from pubsub_cluster.pipeline.keyed.event_rows import DOCUMENT, HEADER
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.shm.catalogue.rows import is_visible
from pubsub_cluster.workers.clear_when import compile_condition

CONDITIONS_KEPT = 16_384


class Found(NamedTuple):
    """Some rules; see `BatchMatches` and `Directory`. One that is not active cannot match now."""

    part: I4
    row: I4
    handle: I8
    checksum: U4
    owner: U4
    status: I4
    recovery: I4
    is_active: Mask


class Lookup:
    """The rules of one micro-batch, in a task."""

    def __init__(self, engine: PartsEngine, limits: Limits, at_us: int, left_out: Collection[int]) -> None:
        self.engine, self._at_us, self._left_out = engine, at_us, list(left_out)
        self._directories: list[Directory] = [one.directory for one in engine.parts if one.directory]
        self._compiled = functools.lru_cache(CONDITIONS_KEPT)(
            functools.partial(compile_condition, schema=engine.schema, limits=limits)
        )

    def names(self, part: I4, row: I4) -> U8:
        """Return the name of each row."""
        names = np.empty(len(row), np.uint64)
        for number, directory in enumerate(self._directories):
            names[part == number] = directory.name[row[part == number]]
        return names

    def find(self, names: U8) -> Found:
        """Return the rules with these names. An unknown one counts as removed."""
        found = Found._make(
            np.zeros(len(names), kind) for kind in ("i4", "i4", "i8", "u4", "u4", "i4", "i4", "?")
        )
        found.status[:] = REMOVED
        for number, (part, directory) in enumerate(zip(self.engine.parts, self._directories, strict=True)):
            at = np.flatnonzero((rows := directory.rows_of(names)) != NO_ROW)
            found.part[at], found.row[at] = number, (rows := rows[at])  # a newer layer comes later
            found.handle[at] = self.engine.live_handles(number, rows)
            found.checksum[at], found.status[at] = directory.checksum[rows], directory.status[rows]
            found.owner[at], found.recovery[at] = directory.owner[rows], directory.recovery[rows]
            found.is_active[at] = is_visible(
                part.catalogue.columns, rows, part.counts.windows, part.version, self._at_us
            )
        found.recovery[is_left_out := np.isin(found.handle, self._left_out)] = UNCONDITIONAL
        found.is_active[(found.status < UNCONDITIONAL) | is_left_out] = False
        return found

    def ends(self, gaps: Gaps, rules: Found, events: pa.RecordBatch) -> I8:
        """Return where each gap ends its match, for `decide`. The handles are indices into `rules`."""
        conditions = np.where(rules.is_active, rules.status, UNCONDITIONAL)
        return self._first(gaps, rules.part[gaps.handle], conditions[gaps.handle], events)

    def recovered(self, gaps: Gaps, is_off: Mask, rules: Found, events: pa.RecordBatch) -> I8:
        """Return those of some gaps that would end a match if their rules were active; see `recovery`."""
        gaps = gaps.take(at := np.flatnonzero(is_off & ~is_outdated(gaps.rule)))
        conditions = np.where(is_tested(gaps.key), rules.recovery[gaps.handle], UNCONDITIONAL)
        found: I8 = at[self._first(gaps, rules.part[gaps.handle], conditions, events) != NEVER]
        return found

    def _first(self, gaps: Gaps, parts: I4, conditions: I4, events: pa.RecordBatch) -> I8:

        @functools.lru_cache(CONDITIONS_KEPT)
        def values(event: int) -> FlatEvent:
            header = msgspec.json.decode(events[HEADER][event].as_py())
            payload = payload_from_documents(header["format"], [events[DOCUMENT][event].as_py()])
            return next(exact_values(payload.header | header, payload.buffers, [0], self.engine.schema))

        @functools.cache
        def first(start: int, stop: int, part: int, condition: int) -> int:
            holds = self._compiled(self._directories[part].condition(condition))
            return next((at for at in range(start, stop) if holds(values(gaps.events.item(at)))), NEVER)

        ends = gaps.start.copy()
        asked = np.flatnonzero(conditions >= 0)
        asked = asked[gaps.start[asked].argsort()]  # so that an event is decoded once
        columns = gaps.start, gaps.stop, parts, conditions
        ends[asked] = list(map(first, *[one[asked].tolist() for one in columns]))
        return ends
