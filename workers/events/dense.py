"""Presents a payload's dense columns to the kernel as one byte array and a table of offsets.

Parsed headers are cached, because a publisher's batches are usually alike. Buffers in a shared-memory chunk
are read in place. Others are copied into one array, which is cheaper than wrapping each in its own.
"""

import itertools
from collections.abc import Container, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.readings import hidden_name
from pubsub_cluster.language.schema import DomainKind, Schema
from pubsub_cluster.protocol.batch.decode_columns import has_cells
from pubsub_cluster.protocol.batch.payload import Buffer
from pubsub_cluster.protocol.batch.raw_batch import TextEntries
from pubsub_cluster.protocol.batch.validation import INTEGER_BYTES, kind_of_column
from pubsub_cluster.shm.buffers.slab import SPARE_BYTES, ChunkBuffers
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.encoding import columns as kernels
from pubsub_cluster.workers.kernels.parsing.readings import CODE_OF, NUMBER, PLAIN

_UNCHANGED_TYPES: dict[DomainKind, frozenset[str]] = {
    DomainKind.INTEGER: frozenset(INTEGER_BYTES),
    DomainKind.FLOAT: frozenset({*INTEGER_BYTES, "float64"}),
    DomainKind.STRING: frozenset({"utf8"}),
    DomainKind.BOOLEAN: frozenset({"bool"}),
    DomainKind.TIMESTAMP: frozenset(INTEGER_BYTES),
}
_KERNEL_TYPES = {
    **dict.fromkeys(INTEGER_BYTES, kernels.INTEGERS),
    "float64": kernels.DOUBLES,
    "bool": kernels.BOOLEANS,
    "utf8": kernels.TEXTS,
}
_ANY_SIZE = -1
_ITEM_BYTES = {kernels.INTEGERS: 8, kernels.DOUBLES: 8, kernels.BOOLEANS: 1, kernels.TEXTS: _ANY_SIZE}
_has_nan = FixedSignature(kernels.has_nan)
_KNOWN_COLUMNS_MAX = 4_096
"""Bounds the header cache by total columns, so that wide payloads cannot inflate it."""
_KNOWN_NUMBERS_MAX = 4 * _KNOWN_COLUMNS_MAX
"""Bounds the cache of offset tables, by total buffers and columns."""


_JOINED_MAX_BYTES = 1 << 16
"""Larger payloads are copied into a reused buffer, to avoid page faults."""
_BUFFER_BYTES_MAX = 1 << 24


class _ColumnBuffers(NamedTuple):
    """A column's type, item size in bytes and buffer indices (NO_BUFFER if absent)."""

    kind: int
    item: int
    valid: int
    values: int
    offsets: int
    unless: int = kernels.NO_BUFFER  # the validity of another column, whose rows this one leaves out
    reading: int = PLAIN


class ColumnPlan:
    """The attributes and buffers of a validated header's columns, none of which needs conversion.

    The further readings of cells (`language.cells`) are columns of the same attribute.
    """

    def __init__(self, columns: Sequence[Mapping[str, Any]]) -> None:
        self.names = [column["name"] for column in columns]
        self.places: list[_ColumnBuffers] = []
        self._size_of: list[tuple[int, int]] = []  # bytes per event, and bytes more, of each buffer
        for column in columns:
            kind = _KERNEL_TYPES[column["type"]]
            valid = self._add(1, 0) if column.get("valid", False) else kernels.NO_BUFFER
            offsets = self._add(8, 8) if kind == kernels.TEXTS else kernels.NO_BUFFER
            item = INTEGER_BYTES.get(column["type"], _ITEM_BYTES[kind])
            self.places.append(_ColumnBuffers(kind, item, valid, self._add(item, 0), offsets))
        self._known: tuple[int, Sequence[int]] = (-1, [])

    def readings(self) -> list[tuple[str, _ColumnBuffers]]:
        """Return the columns with their attributes, and again under the names of their readings."""
        found = list(zip(self.names, self.places, strict=True))
        numbers = {name: one for name, one in found if one.kind in (kernels.INTEGERS, kernels.DOUBLES)}
        for name, place in found[:]:
            if place.kind == kernels.TEXTS and name in numbers:  # a cell is read by its number
                place = place._replace(unless=numbers[name].valid)
                if place.unless == kernels.NO_BUFFER:
                    continue
            for reading, code in CODE_OF.items() if place.kind != kernels.BOOLEANS else ():
                is_same = code == NUMBER and place.kind != kernels.TEXTS
                found.append((hidden_name(reading, name), place if is_same else place._replace(reading=code)))
        return found

    def _add(self, per_event: int, more: int) -> int:
        self._size_of.append((per_event, more))
        return len(self._size_of) - 1

    def check(self, event_count: int, sizes: Sequence[int]) -> None:
        """Raise `ProtocolError` if the buffers do not match the header."""
        if self._known[0] == event_count and self._known[1] == sizes:
            return
        if len(sizes) != len(self._size_of):
            raise ProtocolError(
                "the number of buffers does not match the batch header",
                seen=len(sizes),
                limit=len(self._size_of),
            )
        for (per_event, more), size in zip(self._size_of, sizes, strict=True):
            if per_event != _ANY_SIZE and size != per_event * event_count + more:
                raise ProtocolError(
                    "wrong buffer size in bytes", seen=size, limit=per_event * event_count + more
                )
        self._known = event_count, sizes


class DenseColumns(NamedTuple):
    """The columns of one batch.

    Attributes
    ----------
    plan : ColumnPlan
    buffers : sequence of bytes-like
    sizes : sequence of int
        Bytes of each buffer.
    """

    plan: ColumnPlan
    buffers: Sequence[Buffer]
    sizes: Sequence[int]

    def named_texts(self, names: Container[str] | None) -> list[tuple[str, TextEntries]]:
        """Return the texts of some columns, or of all, with their names."""
        found = []
        for name, place in zip(self.plan.names, self.plan.places, strict=True):
            if place.kind == kernels.TEXTS and (names is None or name in names):
                bounds = np.frombuffer(self.buffers[place.offsets], np.int64)
                data = frozen(np.frombuffer(self.buffers[place.values], np.uint8))
                row = np.arange(len(bounds) - 1, dtype=np.int32)
                start, end = bounds[:-1], bounds[1:]
                if place.valid != kernels.NO_BUFFER:
                    row = row[np.frombuffer(self.buffers[place.valid], np.bool_)]
                    start, end = start[row], end[row]
                found.append((name, TextEntries(row, start, end, data)))
        return found


class PickedColumns:
    """A subset of a plan's columns, gathered for the kernels.

    Parameters
    ----------
    places : sequence of ColumnBuffers
    attributes : sequence of int
        The attribute of each.

    Attributes
    ----------
    has_gaps : bool
        Whether an event may have no value of an attribute, or several.
    """

    def __init__(self, places: Sequence[_ColumnBuffers], attributes: Sequence[int]) -> None:
        self.has_gaps = len(set(attributes)) < len(attributes) or any(
            one.valid != kernels.NO_BUFFER or one.reading != PLAIN for one in places
        )
        self._places = list(zip(places, attributes, strict=True))
        self._buffers = sorted({buffer for place in places for buffer in place[2:6]} - {kernels.NO_BUFFER})
        self._known: dict[tuple[int, ...], I8] = {}
        self._known_numbers = 0
        self._buffer: U1 = np.empty(0, np.uint8)

    def gather(self, dense: DenseColumns) -> tuple[U1, I8]:
        """Return the kernels' `data` and `columns`, valid until the next call and while the buffers exist."""
        buffers = dense.buffers
        if isinstance(buffers, ChunkBuffers):
            return buffers.content, self._columns(buffers.starts)
        sizes = [dense.sizes[at] for at in self._buffers]
        starts = dict(zip(self._buffers, itertools.accumulate(sizes, initial=0), strict=False))
        columns = self._columns(tuple(starts.get(at, 0) for at in range(len(buffers))))
        size_bytes = sum(sizes) + SPARE_BYTES
        if not _JOINED_MAX_BYTES < size_bytes <= _BUFFER_BYTES_MAX:
            parts = [*(buffers[at] for at in self._buffers), bytes(SPARE_BYTES)]
            return np.frombuffer(b"".join(parts), np.uint8), columns
        if size_bytes > len(self._buffer):
            self._buffer = np.empty(size_bytes, np.uint8)
        for at, size in zip(self._buffers, sizes, strict=True):
            self._buffer[starts[at] : starts[at] + size] = np.frombuffer(buffers[at], np.uint8)
        return frozen(self._buffer), columns

    def _columns(self, starts: tuple[int, ...]) -> I8:
        """Return the kernels' description of the columns whose buffers start there."""
        known = self._known.get(starts)
        if known is None:
            of = (*starts, kernels.NO_BUFFER)  # index -1 maps to NO_BUFFER
            rows = [
                (kind, attribute, of[valid], of[values], of[offsets], item, of[unless], reading)
                for (kind, item, valid, values, offsets, unless, reading), attribute in self._places
            ]
            # Count the key too: it covers every buffer, however few columns are picked.
            self._known_numbers += len(of) + len(rows)
            if self._known_numbers > _KNOWN_NUMBERS_MAX:
                self._known.clear()
                self._known_numbers = len(of) + len(rows)
            known = frozen(np.array(rows, np.int64).reshape(-1, kernels.COLUMN_WIDTH))
            self._known[starts] = known
        return known


class _ReadPlan(NamedTuple):
    """A column plan, its float columns (checked for NaN) and its undeclared time columns."""

    plan: ColumnPlan
    floats: PickedColumns | None
    times: Sequence[str] = ()


class ColumnReader:
    """Reads batches of columns under one schema and limits.

    Parameters
    ----------
    schema : Schema
    limits : Limits
    """

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self._schema = schema
        self._text_size_max = limits.string_size_bytes_max
        # Keyed by id(): equal chunk headers are one object, which the entry keeps alive.
        self._known: dict[int, tuple[Mapping[str, Any], _ReadPlan | None]] = {}
        self._known_columns = 0
        self._columns: list[Any] = []
        self._read_plan: _ReadPlan | None = _ReadPlan(ColumnPlan([]), None)

    def read(
        self, header: Mapping[str, Any], buffers: Sequence[Buffer], wanted: Container[str] | None = None
    ) -> DenseColumns | None:
        """Return the columns of a checked payload if they can be used as they are, None if they cannot.

        They can if none of the events is refused and no value is converted: one value per event at most, of
        a type that the domain takes unchanged, no NaN, no text beyond the limit. An undeclared time column
        needs converting only if it is `wanted`; None means every attribute.
        """
        read_plan = self._read_plan_for(header)
        if read_plan is None:
            return None
        if read_plan.times and (wanted is None or any(name in wanted for name in read_plan.times)):
            return None
        event_count = header["event_count"]
        if isinstance(buffers, ChunkBuffers):
            sizes: Sequence[int] = buffers.sizes
        else:
            sizes = [memoryview(buffer).nbytes for buffer in buffers]
        dense = DenseColumns(read_plan.plan, buffers, sizes)
        read_plan.plan.check(event_count, sizes)
        if read_plan.floats is not None and _has_nan(*read_plan.floats.gather(dense), event_count):
            return None
        if max(sizes, default=0) > self._text_size_max and self._has_long_text(dense):
            return None
        return dense

    def _read_plan_for(self, header: Mapping[str, Any]) -> _ReadPlan | None:
        known = self._known.get(id(header))
        if known is not None:
            return known[1]
        columns = header["columns"]
        if self._columns != columns:
            self._columns = [dict(column) for column in columns]
            self._read_plan = None
            if all(map(self._is_plain, columns)) and self._has_plain_cells(columns):
                plan = ColumnPlan(columns)
                times = [
                    one["name"] for one in columns if "time" in one and not self._schema.get(one["name"])
                ]
                self._read_plan = _ReadPlan(plan, _floats_of(plan), times)
        self._known_columns += len(columns) + 1
        if self._known_columns > _KNOWN_COLUMNS_MAX:
            self._known.clear()
            self._known_columns = len(columns) + 1
        self._known[id(header)] = header, self._read_plan
        return self._read_plan

    def _is_plain(self, column: Mapping[str, Any]) -> bool:
        declared = self._schema.get(column["name"])
        if column.get("many", False) or (declared is None and self._schema.closed):
            return False
        if "time" in column:
            if declared is not None and declared.zone is not None and column["time"] != "utc":
                return False
        elif declared is not None and declared.is_scaled:
            return False
        return declared is None or column["type"] in _UNCHANGED_TYPES.get(declared.domain, frozenset())

    def _has_plain_cells(self, columns: Sequence[Mapping[str, Any]]) -> bool:
        """Return whether each further column gives an undeclared attribute a reading of another kind."""
        kinds = {one["name"]: kind_of_column(one["type"]) for one in columns if not one.get("further")}
        further = [(one["name"], kind_of_column(one["type"])) for one in columns if one.get("further")]
        return all(kinds.get(name, kind) != kind and has_cells(name, self._schema) for name, kind in further)

    def _has_long_text(self, dense: DenseColumns) -> bool:
        for place in dense.plan.places:
            if place.kind == kernels.TEXTS and dense.sizes[place.values] > self._text_size_max:
                offsets = np.frombuffer(dense.buffers[place.offsets], np.int64)
                if int(np.diff(offsets).max(initial=0)) > self._text_size_max:
                    return True
        return False


def _floats_of(plan: ColumnPlan) -> PickedColumns | None:
    picked = [at for at, place in enumerate(plan.places) if place.kind == kernels.DOUBLES]
    return PickedColumns([plan.places[at] for at in picked], picked) if picked else None
