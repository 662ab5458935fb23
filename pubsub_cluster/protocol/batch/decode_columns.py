"""Decodes a columnar payload without creating a Python object per value.

Each column is validated and converted with array operations. Rejected events are removed in a final pass,
which keeps the columns independent. Only strings that map to numbers (timestamps, enumerated and hierarchical
values) are handled individually, with one conversion per distinct string.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.cells import Further
from pubsub_cluster.language.events import EventReader, refuse_count, refuse_several
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.timestamps import UNIT_NS, wall_clock_us
from pubsub_cluster.language.values import Value, encode_texts, number_keys_float64, number_keys_int64
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.event_types import checked_batch
from pubsub_cluster.protocol.batch.payload import Buffer
from pubsub_cluster.protocol.batch.raw_batch import (
    AttributeEntries,
    BooleanEntries,
    NumberEntries,
    RawBatch,
    TextEntries,
    without_events,
)
from pubsub_cluster.protocol.batch.validation import INTEGER_BYTES, ColumnView, split_columns

_TEXT_AS_NUMBER = frozenset({DomainKind.TIMESTAMP, DomainKind.ENUMERATED, DomainKind.HIERARCHICAL})
_TYPES_OF_DOMAIN: dict[DomainKind, frozenset[str]] = {
    DomainKind.INTEGER: frozenset({*INTEGER_BYTES, "float64"}),
    DomainKind.FLOAT: frozenset({*INTEGER_BYTES, "float64"}),
    DomainKind.STRING: frozenset({"utf8"}),
    DomainKind.BOOLEAN: frozenset({"bool"}),
    DomainKind.TIMESTAMP: frozenset({*INTEGER_BYTES, "utf8"}),
    DomainKind.ENUMERATED: frozenset({"utf8"}),
    DomainKind.HIERARCHICAL: frozenset({"utf8"}),
}

IndexArray = npt.NDArray[np.int64]


def decode_columns(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    reader: EventReader,
    names: Collection[str] | None = None,
    picked: Sequence[int] | None = None,
) -> RawBatch:
    """Decode a checked payload in format ``columns``; see
    `pubsub_cluster.protocol.batch.decode.decode_payload`.

    With `names`, only the columns of these names; what others would have refused is not. With `picked`, only
    these events, numbered in their order here.
    """
    event_count = header["event_count"] if picked is None else len(picked)
    refused: dict[int, EventError] = {}
    attributes: dict[str, AttributeEntries] = {}
    entry_count = np.zeros(event_count, dtype=np.int64)
    has_many = False
    readings: dict[Further, AttributeEntries] = {}
    for view in split_columns(header, buffers):
        name, is_further = view.name, view.is_further
        if (names is not None and name not in names) or (is_further and not has_cells(name, reader.schema)):
            continue
        if picked is not None:
            view = pick_events(view, np.asarray(picked, np.int64))
        event, row = _rows(view, event_count)
        if event.size == 0:
            continue
        if view.list_offsets is not None:
            has_many = True
        if not is_further:
            entry_count += np.bincount(event, minlength=event_count)
        entries = _Column(view, event, row, reader, refused).entries()
        if entries is not None and isinstance(key := view.key, Further):
            readings[key] = entries
        elif entries is not None:
            attributes[name] = entries
    entry_count_max = reader.limits.values_per_event_max
    if has_many or len(attributes) > entry_count_max:
        for event_idx in np.flatnonzero(entry_count > entry_count_max).tolist():
            _refuse(refused, event_idx, partial(refuse_count, int(entry_count[event_idx]), reader.limits))
    cells = _add_readings(attributes, readings, event_count)
    if refused:
        attributes = without_events(attributes, refused, event_count)
    raw = RawBatch(event_count, attributes, refused, cells=cells or None)
    types = reader.schema.types
    return raw if types is None or names is not None else checked_batch(raw, types)


def has_cells(name: str, schema: Schema) -> bool:
    """Return whether the further readings of a column count. A declared attribute has only one type."""
    return schema.get(name) is None and not schema.closed


def _add_readings(
    attributes: dict[str, AttributeEntries], readings: Mapping[Further, AttributeEntries], event_count: int
) -> dict[str, npt.NDArray[np.int32]]:
    """Add the entries of further columns to their attributes; return `RawBatch.cells`."""
    is_cell: dict[str, npt.NDArray[np.bool_]] = {}
    for (name, kind), entries in readings.items():  # `AttributeEntries` has the order of `cells.KINDS`
        if name in attributes and attributes[name][kind] is None and (added := entries[kind]) is not None:
            attributes[name] = attributes[name]._replace(**{AttributeEntries._fields[kind]: added})  # type: ignore[arg-type]
            is_cell.setdefault(name, np.zeros(event_count, np.bool_))[added.event] = True
    return {name: np.flatnonzero(mask).astype(np.int32) for name, mask in is_cell.items()}


def pick_events(view: ColumnView, picked: IndexArray) -> ColumnView:
    """Return a column with some of its events only, in new arrays."""
    valid = None if view.valid is None else view.valid[picked]
    row, list_offsets = picked, None
    if view.list_offsets is not None:
        row, list_offsets = _slices(view.list_offsets, picked)
    if view.text_offsets is None:
        return view._replace(valid=valid, list_offsets=list_offsets, values=view.values[row])
    octet, text_offsets = _slices(view.text_offsets, row)
    return view._replace(
        valid=valid, list_offsets=list_offsets, values=view.values[octet], text_offsets=text_offsets
    )


def _slices(offsets: IndexArray, picked: IndexArray) -> tuple[IndexArray, IndexArray]:
    """Return the items of slices, ``offsets[i]`` to ``offsets[i + 1]``, and the offsets among these."""
    size = offsets[picked + 1] - offsets[picked]
    first = np.zeros(len(picked) + 1, np.int64)
    np.cumsum(size, out=first[1:])
    return np.arange(first[-1]) + np.repeat(offsets[picked] - first[:-1], size), first


def _rows(view: ColumnView, event_count: int) -> tuple[npt.NDArray[np.int32], IndexArray | None]:
    """Return the event of every value, and the rows of these values; None for all rows in order."""
    event = np.arange(event_count, dtype=np.int32)
    if view.list_offsets is not None:
        event = np.repeat(event, view.list_offsets[1:] - view.list_offsets[:-1])
    is_there = None if view.valid is None else view.valid[event] != 0
    if view.type == "float64" and (is_nan := np.isnan(view.values)).any():
        is_there = ~is_nan if is_there is None else is_there & ~is_nan
    if is_there is None:
        return event, None
    row = np.flatnonzero(is_there)
    return (event, None) if row.size == event.size else (event[row], row)


class _Column:
    """Decodes one column. `event` and `row` come from `_rows`; errors are added to `refused`."""

    def __init__(
        self,
        view: ColumnView,
        event: npt.NDArray[np.int32],
        row: IndexArray | None,
        reader: EventReader,
        refused: dict[int, EventError],
    ) -> None:
        self.view = view
        self.event = event
        self.row = row
        self.reader = reader
        self.refused = refused

    def entries(self) -> AttributeEntries | None:
        """Return the column's entries, or None if the whole column is invalid."""
        name, declared = self.view.name, self.reader.schema.get(self.view.name)
        if declared is None and self.reader.schema.closed:
            self._refuse_rows(np.arange(self.event.size), lambda _: self.reader.refuse_undeclared(name))
            return None
        if declared is not None:
            if declared.unique and self.view.list_offsets is not None:
                self._refuse_several()
            if self.view.time and declared.domain in (DomainKind.TIMESTAMP, DomainKind.STRING):
                return self._times(self.view.time, declared)
            if declared.unit is not None and self.view.type in (*INTEGER_BYTES, "float64"):
                return self._scaled(declared, UNIT_NS[declared.unit])
            if self.view.type not in _TYPES_OF_DOMAIN[declared.domain]:
                self._refuse_by_domain(np.arange(self.event.size), declared)
                return None
        elif self.view.time:
            return self._times(self.view.time, None)
        if self.view.type == "utf8":
            return self._texts(declared)
        values = self._present()
        if self.view.type == "bool":
            return AttributeEntries(booleans=BooleanEntries(self.event, values.astype(np.uint8)))
        if self.view.type in INTEGER_BYTES:
            whole, part = number_keys_int64(values.astype(np.int64))
            return AttributeEntries(numbers=NumberEntries(self.event, whole, part))
        values = values.astype(np.float64)
        whole, part = number_keys_float64(values)
        if declared is not None and declared.domain is DomainKind.INTEGER and part.any():
            self._refuse_by_domain(np.flatnonzero(part), declared)
        return AttributeEntries(numbers=NumberEntries(self.event, whole, part))

    def _present(self) -> npt.NDArray[Any]:
        return self.view.values if self.row is None else self.view.values[self.row]

    def _times(self, kind: str, declared: Attribute | None) -> AttributeEntries:
        values = self._present().astype(np.int64)
        if declared is not None and declared.zone is not None and kind != "utc":
            distinct, at = np.unique(values, return_inverse=True)
            zone = declared.time_zone
            values = np.array([wall_clock_us(one, zone) for one in distinct.tolist()], np.int64)[at]
        if declared is not None and declared.domain is DomainKind.TIMESTAMP:
            return AttributeEntries(numbers=NumberEntries(self.event, *number_keys_int64(values)))
        offsets, data = encode_texts(iso_texts(values, kind))
        texts = TextEntries(
            self.event, offsets[:-1].copy(), offsets[1:].copy(), np.frombuffer(data, np.uint8)
        )
        return AttributeEntries(texts=texts)

    def _scaled(self, declared: Attribute, unit_ns: int) -> AttributeEntries:
        """Convert counts of a timestamp's unit to microseconds."""
        values = self._present()
        if self.view.type == "float64":
            found = [self._number_of(value, declared) for value in values.tolist()]
            wrong = np.flatnonzero([number is None for number in found])
            whole = np.array([number or 0 for number in found], np.int64)
        else:
            values, factor = values.astype(np.int64), max(unit_ns // 1_000, 1)
            wrong = np.flatnonzero((values > INT64_MAX // factor) | (values < -(-INT64_MIN // factor)))
            whole = values * factor // max(1_000 // unit_ns, 1)
        self._refuse_by_domain(wrong, declared)
        return AttributeEntries(numbers=NumberEntries(self.event, *number_keys_int64(whole)))

    def _texts(self, declared: Attribute | None) -> AttributeEntries:
        offsets = self.view.text_offsets
        assert offsets is not None
        first = offsets[:-1] if self.row is None else offsets[self.row]
        last = offsets[1:] if self.row is None else offsets[self.row + 1]
        start, end = first.astype(np.int64), last.astype(np.int64)
        is_long = end - start > self.reader.limits.string_size_bytes_max
        if is_long.any():
            name = self.view.name
            self._refuse_rows(
                np.flatnonzero(is_long),
                lambda at: self.reader.check_text(name, self._text(start[at], end[at])),
            )
        if declared is not None and declared.domain in _TEXT_AS_NUMBER:
            return AttributeEntries(numbers=self._numbers_of_texts(start, end, declared))
        return AttributeEntries(texts=TextEntries(self.event, start, end, read_only(self.view.values)))

    def _numbers_of_texts(self, start: IndexArray, end: IndexArray, declared: Attribute) -> NumberEntries:
        data = self.view.values.tobytes()
        number_of: dict[bytes, int | None] = {}
        whole = np.zeros(self.event.size, dtype=np.int64)
        foreign: list[int] = []
        for at, (first, last) in enumerate(zip(start.tolist(), end.tolist(), strict=True)):
            text = data[first:last]
            if text not in number_of:
                number_of[text] = self._number_of(text.decode(), declared)
            number = number_of[text]
            if number is None:
                foreign.append(at)
            else:
                whole[at] = number
        self._refuse_by_domain(np.array(foreign, dtype=np.int64), declared)
        return NumberEntries(self.event, *number_keys_int64(whole))

    def _number_of(self, value: Value, declared: Attribute) -> int | None:
        try:
            number = self.reader.canonical(declared, value)
        except EventError:
            return None
        assert isinstance(number, int)
        return number

    def _refuse_by_domain(self, rows: IndexArray, declared: Attribute) -> None:
        self._refuse_rows(rows, lambda at: self.reader.canonical(declared, self._value(at)))

    def _refuse_several(self) -> None:
        counts = np.bincount(self.event)
        for event_idx in np.flatnonzero(counts > 1).tolist():
            _refuse(
                self.refused,
                event_idx,
                lambda count: refuse_several(self.view.name, count),
                int(counts[event_idx]),
            )

    def _refuse_rows(self, rows: IndexArray, check: Callable[[int], Any]) -> None:
        """Refuse the events of rows (positions in `event`) by what `check` raises for the first of each."""
        for at in rows.tolist():
            _refuse(self.refused, int(self.event[at]), check, at)

    def _value(self, at: int) -> Value:
        """Return the value at a position in `event` as the publisher gave it."""
        row = at if self.row is None else int(self.row[at])
        offsets = self.view.text_offsets
        if offsets is not None:
            return self._text(offsets[row], offsets[row + 1])
        value = self.view.values[row]
        if self.view.type == "bool":
            return bool(value)
        return int(value) if self.view.type in INTEGER_BYTES else float(value)

    def _text(self, start: Any, end: Any) -> str:
        return self.view.values[int(start) : int(end)].tobytes().decode()


def read_only(data: npt.NDArray[np.uint8]) -> npt.NDArray[np.uint8]:
    """Return a view that cannot be written, so that text data has one array type wherever it comes from."""
    view = data.view()
    view.flags.writeable = False
    return view


def _refuse(refused: dict[int, EventError], event_idx: int, check: Callable[..., Any], *seen: Any) -> None:
    """Note what `check` raises as the refusal of an event that has none yet."""
    if event_idx in refused:
        return
    try:
        check(*seen)
    except EventError as error:
        error.fields["event_index"] = event_idx
        refused[event_idx] = error
    else:
        raise AssertionError("a value that was found to be wrong passed its own check")
