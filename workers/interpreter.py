"""Finds a task's matches without kernels, from the normal forms in the catalogue.

It ignores layouts and shards, and returns the matches of the whole catalogue. That is right even if other
shards already use their kernels, because merging the shards' results removes repeats.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Iterator
from weakref import WeakKeyDictionary

import numpy as np

from pubsub_cluster.base.deadline import OutOfTime, TimeSlice, check_deadline
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.reference.naive import Test
from pubsub_cluster.language.reference.normal_form import compile_form
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.tenants import TENANTS_FIELD, event_tenants
from pubsub_cluster.shm.buffers.results import matches_of
from pubsub_cluster.shm.buffers.slab import SlabReader
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogue
from pubsub_cluster.workers.clear_when import ClearTester
from pubsub_cluster.workers.matching import plain
from pubsub_cluster.workers.results import ResultWriter
from pubsub_cluster.workers.tasks import Matched, check_match_count, payload_of

TASK_S_MAX = 2.0
"""CPU time after which a task is left to the kernels."""
MATCHES_MAX = 50_000
"""Writing more of them with their ids would take Python longer than `TASK_S_MAX`."""


class TaskInterpreter:
    """Matches tasks in plain Python. An extension of the schema may be assigned to `schema`."""

    def __init__(self, setup: wire.Setup) -> None:
        self.schema = Schema.from_json(setup.schema)
        self._limits = Limits(**setup.limits)
        self._clear_tester = ClearTester(self._limits)
        self._slab = SlabReader.attach(setup.slab_segment)
        self._task_s_max = min(TASK_S_MAX, setup.batch_deadline_s / 4)  # the compiler takes half of the CPU
        self._tests: WeakKeyDictionary[CatalogueReader, dict[int, Test]] = WeakKeyDictionary()  # by row

    def match(self, task: wire.Task, catalogue: Catalogue) -> Matched | None:
        """Do what `TaskMatcher.match` does; return None if it is too much work for Python."""
        if isinstance(task.source, wire.ShardResults):
            matched = _merged(task.source, catalogue.reader)
        else:
            try:
                with TimeSlice(self._task_s_max):
                    if isinstance(task.source, wire.ClearTests):
                        return Matched(*self._clear_tester.answer(task.source, self.schema))
                    matched = self._match_events(task, catalogue)
            except OutOfTime:
                return None
        if matched is None:
            return None
        check_match_count(len(matched.rows), self._limits.matches_per_batch_max)
        return matched if len(matched.rows) <= MATCHES_MAX else None

    def _match_events(self, task: wire.Task, catalogue: Catalogue) -> Matched | None:
        header, buffers = payload_of(task, self._slab)
        payload = Payload(dict(header), list(buffers), {})
        if payload.size_bytes > plain.BATCH_SIZE_BYTES_MAX:
            return None
        reader, counts = catalogue.reader, CatalogueCounts(*task.counts)
        tenants = catalogue.visibility.tenants
        has_tenants = tenants.follow(counts.owners) or TENANTS_FIELD in header
        rows = np.flatnonzero(catalogue.visibility.mask(counts, task.version, task.now_us))
        rows = rows[reader.columns.handle[rows].argsort()]

        @functools.cache
        def tests_of(tenant_key: int) -> dict[int, Test]:
            return self._tests_of(reader, rows[tenants.of(rows) == tenant_key].tolist())

        found = plain.match_plainly(
            self._events(payload, has_tenants),
            lambda event: tests_of(event[TENANT_ATTRIBUTE][0] if has_tenants else 0),
            time.thread_time() + self._task_s_max,
        )
        if found is None:
            return None
        refused = {event_idx: error.to_dict() for event_idx, error in found.refused.items()}
        return Matched(found.offsets, found.rows, refused)

    def _events(self, payload: Payload, has_tenants: bool) -> Iterator[FlatEvent | EventError]:
        events = flat_events(payload, self.schema, self._limits)
        for event, tenant_key in zip(events, event_tenants(payload.header).tolist(), strict=True):
            if has_tenants and not isinstance(event, EventError):
                event[TENANT_ATTRIBUTE] = (tenant_key,)  # replaces any that the publisher supplied
            yield event

    def _tests_of(self, reader: CatalogueReader, rows: list[int]) -> dict[int, Test]:
        known = self._tests.setdefault(reader, {})
        for row in rows:
            if row not in known:
                check_deadline("reading subscriptions")
                known[row] = compile_form(reader.normal_form(row))
        return {row: known[row] for row in rows}


def _merged(shards: wire.ShardResults, reader: CatalogueReader) -> Matched | None:
    if any(len(matches_of(result, shards.event_count)[1]) > MATCHES_MAX for result in shards.results):
        return None
    return Matched(*ResultWriter(reader, is_compiled=False).merge(shards.results, shards.event_count))
