"""A decoded batch: flat arrays of values for each attribute and value kind.

The representation is the same for dictionaries, JSON and columns. Rows are sorted by event; a multi-valued
attribute has several rows per event, and a rejected event has none. Values are canonical: timestamps are
microseconds, enumerated values ranks, hierarchical values pre-order numbers, and numbers are keys as defined
in `language.values`.
"""

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.cells import Cell
from pubsub_cluster.language.values import Value, number_of_key


class NumberEntries(NamedTuple):
    """Numbers of one attribute.

    Attributes
    ----------
    event : int32[k]
        Event index, ascending.
    whole : int64[k]
    part : float64[k]
        Number key of the value.
    """

    event: npt.NDArray[np.int32]
    whole: npt.NDArray[np.int64]
    part: npt.NDArray[np.float64]


class TextEntries(NamedTuple):
    """Texts of one attribute.

    Attributes
    ----------
    event : int32[k]
        Event index, ascending.
    start, end : int64[k]
        The value is ``data[start:end]``, valid UTF-8.
    data : uint8[...]
        May be shared by several attributes.
    """

    event: npt.NDArray[np.int32]
    start: npt.NDArray[np.int64]
    end: npt.NDArray[np.int64]
    data: npt.NDArray[np.uint8]


class BooleanEntries(NamedTuple):
    """Booleans of one attribute.

    Attributes
    ----------
    event : int32[k]
        Event index, ascending.
    value : uint8[k]
        0 or 1.
    """

    event: npt.NDArray[np.int32]
    value: npt.NDArray[np.uint8]


class AttributeEntries(NamedTuple):
    """The entries of one attribute by value kind; None where no event has a value of that kind."""

    numbers: NumberEntries | None = None
    texts: TextEntries | None = None
    booleans: BooleanEntries | None = None


class WideInteger(NamedTuple):
    """An integer beyond 64 bits; `position` counts the numbers of its attribute within its event."""

    event: int
    position: int
    value: int


class RawBatch(NamedTuple):
    """A decoded batch.

    Attributes
    ----------
    event_count : int
    attributes : dict of str to AttributeEntries
    refused : dict of int to EventError
        By event index; each error has ``fields["event_index"]``.
    wide : dict of str to list of WideInteger, optional
        Exact values, by attribute, of the integers whose keys are rounded.
    cells : dict of str to int32[], optional
        By attribute, the events whose values are the readings of one `Cell`, ascending.
    """

    event_count: int
    attributes: dict[str, AttributeEntries]
    refused: dict[int, EventError]
    wide: dict[str, list[WideInteger]] | None = None
    cells: dict[str, npt.NDArray[np.int32]] | None = None

    def wide_rows(self, name: str) -> dict[int, int]:
        """Return the wide integers of an attribute, by their row in its `NumberEntries`."""
        if not self.wide or (numbers := self.attributes.get(name, AttributeEntries()).numbers) is None:
            return {}
        return {
            int(numbers.event.searchsorted(np.int32(event))) + position: value
            for event, position, value in self.wide.get(name, ())
            if event not in self.refused
        }


def raw_part(raw: RawBatch, first: int, stop: int) -> RawBatch:
    """Return consecutive events, numbered from 0."""

    def cut(entries: Any) -> Any:
        if entries is None or (rows := _rows_of(entries.event, first, stop)).start == rows.stop:
            return None
        own = {name: getattr(entries, name)[rows] for name in entries._fields if name != "data"}
        return entries._replace(**own | {"event": own["event"] - np.int32(first)})

    attributes = {name: AttributeEntries(*map(cut, kinds)) for name, kinds in raw.attributes.items()}
    wide = {
        name: [one._replace(event=one.event - first) for one in integers if first <= one.event < stop]
        for name, integers in (raw.wide or {}).items()
    }
    cells = {
        name: event[_rows_of(event, first, stop)] - np.int32(first)
        for name, event in (raw.cells or {}).items()
    }
    return RawBatch(
        stop - first,
        {name: kinds for name, kinds in attributes.items() if any(kinds)},
        {at - first: error for at, error in raw.refused.items() if first <= at < stop},
        {name: integers for name, integers in wide.items() if integers} or None,
        {name: event for name, event in cells.items() if len(event)} or None,
    )


def without_events(
    attributes: Mapping[str, AttributeEntries], refused: Collection[int], event_count: int
) -> dict[str, AttributeEntries]:
    """Return the entries without the rows of rejected events."""
    is_kept = np.ones(event_count, dtype=np.bool_)
    is_kept[list(refused)] = False
    kept: dict[str, AttributeEntries] = {}
    for name, (numbers, texts, booleans) in attributes.items():
        if numbers is not None:
            keep = is_kept[numbers.event]
            numbers = NumberEntries(numbers.event[keep], numbers.whole[keep], numbers.part[keep])
        if texts is not None:
            keep = is_kept[texts.event]
            texts = TextEntries(texts.event[keep], texts.start[keep], texts.end[keep], texts.data)
        if booleans is not None:
            keep = is_kept[booleans.event]
            booleans = BooleanEntries(booleans.event[keep], booleans.value[keep])
        if any(rows is not None and rows.event.size for rows in (numbers, texts, booleans)):
            kept[name] = AttributeEntries(numbers, texts, booleans)
    return kept


def event_values(raw: RawBatch, event_idx: int) -> dict[str, tuple[Value, ...]]:
    """Return the canonical values of one event, for slow exact paths.

    Integral numbers come back as int whatever the publisher wrote. A refused event is empty. Order of the
    values of one attribute: booleans, numbers, texts, each in the order of the event.
    """
    return values_of_events(raw, event_idx, event_idx + 1)[0]


def values_of_events(raw: RawBatch, first: int, stop: int) -> list[dict[str, tuple[Value, ...]]]:
    """Return `event_values` for consecutive events."""
    found: list[dict[str, tuple[Value, ...]]] = [{} for _ in range(first, stop)]
    for name, (numbers, texts, booleans) in raw.attributes.items():
        values: dict[int, list[Value]] = {}
        if numbers is not None:
            rows = _rows_of(numbers.event, first, stop)
            exact = map(number_of_key, numbers.whole[rows].tolist(), numbers.part[rows].tolist())
            for at, number in zip(numbers.event[rows].tolist(), exact, strict=True):
                values.setdefault(at, []).append(number)
            for at, position, number in raw.wide.get(name, ()) if raw.wide else ():
                if at in values:
                    values[at][position] = number
        if booleans is not None:
            rows = _rows_of(booleans.event, first, stop)
            truths: dict[int, list[Value]] = {}
            for at, truth in zip(booleans.event[rows].tolist(), booleans.value[rows].tolist(), strict=True):
                truths.setdefault(at, []).append(bool(truth))
            values |= {at: own + values.get(at, []) for at, own in truths.items()}
        if texts is not None:
            rows = _rows_of(texts.event, first, stop)
            columns = (column[rows].tolist() for column in (texts.event, texts.start, texts.end))
            for at, start, end in zip(*columns, strict=True):
                values.setdefault(at, []).append(texts.data[start:end].tobytes().decode())
        cells = raw.cells.get(name) if raw.cells else None
        in_cells = () if cells is None else set(cells[_rows_of(cells, first, stop)].tolist())
        for at, own in values.items():
            found[at - first][name] = Cell.of(own) if at in in_cells else tuple(own)
    return found


def _rows_of(event: npt.NDArray[np.int32], first: int, stop: int) -> slice:
    """Return the entries of consecutive events. Bounds of another type would convert the whole column."""
    return slice(*event.searchsorted(np.array([first, stop], np.int32)).tolist())
