"""Validates a batch against the schema's event types.

Array operations find the invalid events; `EventTypes.check` is called only to get their errors.
"""

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.readings import source_name
from pubsub_cluster.language.schema.event_types import EVENT_TYPE, EventTypes
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch, without_events


def checked_batch(raw: RawBatch, types: EventTypes) -> RawBatch:
    """Return the batch with its invalid events rejected. Adds to `raw.refused` in place."""
    names = [name for name in raw.attributes if source_name(name) == name]
    counts = np.zeros((len(names), raw.event_count), np.int32)
    for row, name in enumerate(names):
        counts[row] = _value_counts(raw.attributes[name], raw.event_count)
    by_types: dict[tuple[str, ...], list[int]] = {}
    for event_idx, found in enumerate(_types_of_events(raw)):
        if event_idx not in raw.refused:
            by_types.setdefault(found, []).append(event_idx)
    refused: dict[int, EventError] = {}
    for type_names, event_idxs in by_types.items():
        events = np.array(event_idxs)
        for event_idx in events[_suspects(types, type_names, names, counts[:, events])].tolist():
            present = {name: int(n) for name, n in zip(names, counts[:, event_idx], strict=True) if n}
            try:
                types.check(type_names, present)
            except EventError as error:
                error.fields["event_index"] = event_idx
                refused[event_idx] = error
    if not refused:
        return raw
    raw.refused.update(refused)
    return raw._replace(attributes=without_events(raw.attributes, refused, raw.event_count))


def _suspects(
    types: EventTypes, type_names: tuple[str, ...], names: list[str], counts: npt.NDArray[np.int32]
) -> npt.NDArray[np.bool_]:
    """Return which events (columns of `counts`) of the same types are not valid."""
    wrong = np.zeros(counts.shape[1], np.bool_)
    try:
        view = types.view(type_names)
    except EventError:
        return ~wrong
    most = dict.fromkeys((*view.mandatory, *view.optional), 1)
    most.update(dict.fromkeys(view.multiple, np.iinfo(np.int32).max))
    for row, name in enumerate(names):
        wrong |= counts[row] > most.get(name, 0)
    row_of = {name: row for row, name in enumerate(names)}
    for name in view.mandatory:
        wrong |= counts[row_of[name]] == 0 if name in row_of else True
    return wrong


def _value_counts(entries: AttributeEntries, event_count: int) -> npt.NDArray[np.int64]:
    total = np.zeros(event_count, np.int64)
    for rows in entries:
        if rows is not None:
            total += np.bincount(rows.event, minlength=event_count)
    return total


def _types_of_events(raw: RawBatch) -> list[tuple[str, ...]]:
    """Return each event's distinct types in order; empty for most rejected events."""
    found: list[tuple[str, ...]] = [()] * raw.event_count
    texts = raw.attributes.get(EVENT_TYPE, AttributeEntries()).texts
    if texts is None:
        return found
    data, known = texts.data, dict[bytes, str]()
    spans = zip(texts.event.tolist(), texts.start.tolist(), texts.end.tolist(), strict=True)
    for event_idx, start, end in spans:
        key = data[start:end].tobytes()
        name = known.get(key)
        if name is None:
            name = known[key] = key.decode()
        if name not in found[event_idx]:
            found[event_idx] = (*found[event_idx], name)
    return found
