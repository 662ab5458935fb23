"""Runs the scan kernel (`kernels.parsing.scan`), which reads JSON and MessagePack events into arrays.

The kernel allocates nothing, so the scanner owns its buffers and reuses them. A result is therefore valid
only until the next call. The scanner follows the catalogue, so that it extracts the attributes that rules
use, and has Python decode the values and events that the kernel leaves out.
"""

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.protocol.batch.payload import Buffer
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.scan_fallback import complete
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.parsing import scan as kernels
from pubsub_cluster.workers.kernels.parsing.entries import Entries

_ENTRIES_MIN = 256
_BYTES_MIN = 1 << 14
_DEPTH_MAX = 512
"""Whatever the configured limit, deeper events are left to the plain decoder."""
_ANY_ATTRIBUTE = b"\xff" * 4
"""Attribute -1, whose bytes no other numbers contain. NumPy takes ten times as long to find it among few."""
_scan_events = FixedSignature(kernels.scan_events)


class Scanner:
    """Reads JSON and MessagePack events. A result is valid until the next call.

    Attributes
    ----------
    names : NameTable
    wants_all : bool
        Emit every attribute, not only those that `names` wants.
    one_offsets : int64[2]
        Of the last document of `read_one`.
    """

    def __init__(self, names: NameTable, wants_all: bool = True, wants_structure: bool = False) -> None:
        self.names = names
        self.wants_all = wants_all
        limits = names.limits
        bounds = limits.name_size_bytes_max, limits.string_size_bytes_max, limits.values_per_event_max
        self._rules = {
            name: [
                kernels.ScanRules(name == "json", everything, *bounds, wants_structure)
                for everything in (False, True)
            ]
            for name in ("json", "msgpack")
        }
        self._stack = np.empty((min(limits.nesting_depth_max, _DEPTH_MAX) + 1, kernels.FRAME_WORDS), np.int64)
        self._one, self._many = _Buffers(), _Buffers()
        self.one_offsets = np.zeros(2, np.int64)
        self._attribute_count = self._predicate_count = 0
        self._entries_per_byte = 0.0  # in the last batch

    def follow(self, catalogue: CatalogueReader, counts: CatalogueCounts) -> None:
        """Want the attributes that a catalogue has gained since the last call; always the same catalogue."""
        if counts.attributes > self._attribute_count:
            self.names.want(
                list(map(catalogue.attribute_name, range(self._attribute_count, counts.attributes)))
            )
            self._attribute_count = counts.attributes
        if counts.predicates > self._predicate_count:
            attributes = catalogue.columns.predicate_attribute[self._predicate_count : counts.predicates]
            self.wants_all |= _ANY_ATTRIBUTE in attributes.tobytes()
            self._predicate_count = counts.predicates

    def read_one(self, document: Buffer, batch_format: str) -> FlatBatch:
        """Return the values of one event; usually in the same arrays as the last time."""
        self.one_offsets[1] = len(document)
        row_count, left = self._scan(self._one, document, self.one_offsets, batch_format)
        if left:
            return complete(
                self._one.view(1, row_count), document, self.one_offsets, batch_format, self.names
            )
        return self._one.first_event

    def read(self, documents: Buffer, offsets: I8, batch_format: str) -> FlatBatch:
        """Return the values of the events ``documents[offsets[i]:offsets[i + 1]]``."""
        if len(offsets) == 2:
            return self.read_one(documents, batch_format)
        flat, left = self.scan(documents, offsets, batch_format)
        return complete(flat, documents, offsets, batch_format, self.names) if left else flat

    def scan(self, documents: Buffer, offsets: I8, batch_format: str) -> tuple[FlatBatch, int]:
        """Return the kernel's own output, and how many values and events it left to Python."""
        if len(offsets) == 2:
            self.one_offsets[1] = len(documents)
            row_count, left = self._scan(self._one, documents, self.one_offsets, batch_format)
            return self._one.view(1, row_count) if left else self._one.first_event, left
        row_count, left = self._scan(self._many, documents, np.array(offsets, np.int64), batch_format)
        self._entries_per_byte = row_count / max(len(documents), 1)
        return self._many.view(len(offsets) - 1, row_count), left

    def _scan(self, buffers: _Buffers, documents: Buffer, offsets: I8, batch_format: str) -> tuple[int, int]:
        size = len(documents)
        if size > buffers.size_max or len(offsets) > buffers.events_max + 1:
            # Entries grow in proportion, or the scan would fail part way and start again.
            buffers.grow(size, len(offsets) - 1, int(1.25 * size * self._entries_per_byte))
        self.names.trim()
        rules = self._rules[batch_format][self.wants_all]
        while True:
            buffers.bytes[:size] = documents  # each attempt unescapes strings in place
            found: tuple[int, int] = _scan_events.call(
                buffers.data, offsets, self.names.trie, rules, self._stack, buffers.entries
            )
            if found[0] >= 0:
                return found
            if found[0] == kernels.ENTRIES_FULL:
                buffers.grow(0, 0, 2 * buffers.entries_max)
            else:
                self.names.grow()


class _Buffers:
    """A padded copy of the documents, and the entries found in it."""

    def __init__(self) -> None:
        self.size_max = self.events_max = self.entries_max = 0
        self.grow(_BYTES_MIN, 1, _ENTRIES_MIN)

    def grow(self, size: int, event_count: int, entry_count: int) -> None:
        """Replace the arrays by ones of at least these capacities."""
        self.size_max = max(self.size_max, size + size // 4)
        self.events_max = max(self.events_max, event_count)
        self.entries_max = max(self.entries_max, entry_count)
        self.data = np.zeros(self.size_max + kernels.PADDING_BYTES, np.uint8)
        self.bytes = self.data.data
        values = [np.empty(self.entries_max, dtype) for dtype in ("i4", "i1", "i8", "f8", "i8")]
        events = [np.empty(self.events_max, "i8") for _ in range(2)]
        self.entries = Entries._make((*values, *events))
        self._values, self._events = list(map(frozen, values)), list(map(frozen, events))
        self._data = frozen(self.data)
        self.first_event = self.view(1, self.entries_max)

    def view(self, event_count: int, row_count: int) -> FlatBatch:
        """Return the first events and entries, read-only."""
        first, stop = (column[:event_count] for column in self._events)
        name, kind, whole, part, end = (column[:row_count] for column in self._values)
        return FlatBatch(event_count, first, stop, name, kind, whole, part, end, self._data, {})
