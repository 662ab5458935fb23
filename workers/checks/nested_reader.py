"""Reads the values that checks need from a batch, with the nulls, objects and arrays around them.

Documents are scanned a second time for it, so that catalogues without checks pay nothing.
"""

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.nested_events import nested_from_columns, nested_from_rows
from pubsub_cluster.workers.events.scan_fallback import convert_values
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.kernels.checks.instructions import NestedEvents


class NestedReader:
    """Reads the attributes that were asked for with `want`."""

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self._names = NameTable(schema, limits)
        self._scanner = Scanner(self._names, wants_all=False, wants_structure=True)
        self._numbers: dict[str, int] = {}
        self._structured: set[str] = set()
        self._last: tuple[FlatBatch, NestedEvents] | None = None  # single events refill the same arrays

    def want(self, name: str, with_structure: bool = False) -> int:
        """Return the number that an attribute's entries will have."""
        if name not in self._numbers:
            self._names.want([name])
            self._numbers[name] = int(self._names.numbers_of([name])[0])
        if with_structure and name not in self._structured:
            self._names.want_structure(name)
            self._structured.add(name)
        return self._numbers[name]

    def read(self, batch: EventBatch) -> NestedEvents:
        """Return a batch's events with their structure, valid until the next call."""
        if batch.documents is None:
            return nested_from_columns(batch.raw, self._numbers, self._structured)
        data, offsets, batch_format = batch.documents
        flat, left = self._scanner.scan(data, offsets, batch_format)
        if self._last is not None and self._last[0] is flat:
            return self._last[1]
        if left:
            flat = convert_values(flat, memoryview(data), batch_format, self._names)
        self._last = flat, nested_from_rows(flat)
        return self._last[1]
