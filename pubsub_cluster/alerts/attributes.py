"""Reads from each event of a batch the value of one attribute, such as a queue's key or its `order_by`.

An event has a value only if there is exactly one, either alone or as the only element of an array. Paths are
read as rules read them. Where possible, only the members that can hold the value are decoded, which saves the
cost of decoding whole events.
"""

import functools
import operator
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import islice, pairwise
from typing import Any

import msgspec
import numpy as np
from msgspec.msgpack import Ext

from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.grouping import lengths_of
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN
from pubsub_cluster.language.cells import NUMBER, TEXT, TRUTH, Further, unpack
from pubsub_cluster.language.documents import DECODERS, decode_extension
from pubsub_cluster.language.expression import Path
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_cursor import Cursor
from pubsub_cluster.protocol.batch import Buffer, column_views
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS
from pubsub_cluster.protocol.batch.stored_events import event_of_stored
from pubsub_cluster.protocol.batch.validation import ColumnView
from pubsub_cluster.protocol.queues import Key

_MSGPACK_ARRAY = b"\xdd"
_first = operator.attrgetter("m0")


def values_of(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    refused: Collection[int],
    name: str,
    as_key: bool = False,
) -> list[Any]:
    """Return each event's value, or None. A time is ISO text, and a cell is what it shows, or its key."""
    read = column_values if header["format"] == "columns" else row_values
    values = read(header, buffers, refused, (name,), as_key)
    if (path := path_of(name)) != (name,):
        others = read(header, buffers, refused, path, as_key)
        values = [other if one is None else one for one, other in zip(values, others, strict=True)]
    return values


def _cell_key(shown: Any, readings: Sequence[Any]) -> Any:
    """Return a value as a key, given its readings if it is a cell (`language.cells`).

    What a cell shows depends on its column, so its key is its text: ``1.10`` is not ``1.1``. Only where JSON
    writes a reading in the same way is that reading the key, as it is for an event from JSON.
    """
    if not readings:
        return shown
    text = shown if readings[TEXT] is None else readings[TEXT]
    for reading in (shown, readings[NUMBER], readings[TRUTH]):
        if type(reading) in (int, float, bool) and type(text) is str:
            written = str(reading).lower()
            if text.removesuffix(".0") == written.removesuffix(".0"):
                return reading
    return text


def key_json(event: bytes, key: Key) -> bytes:
    """Return the JSON of the key in a stored event: its value, or a list with that of each part."""
    document, values = event_of_stored(event), []
    for name in (key,) if isinstance(key, str) else key:
        value = _only_value(document, (name,))
        values.append(_cell_key(*unpack(_only_value(document, path_of(name)) if value is None else value)))
    return msgspec.json.encode(values[0] if isinstance(key, str) else values)


def row_values(
    header: Mapping[str, Any], buffers: Sequence[Buffer], refused: Collection[int], path: Path, as_key: bool
) -> list[Any]:
    """Do `values_of` for one path, in a batch of documents."""
    offsets, data = np.frombuffer(buffers[0], "<i8"), memoryview(buffers[1])
    values = None if refused else _all_at_once(header["format"], offsets, data, path)
    if values is None:
        decode = DECODERS[header["format"]]
        values = [
            None if at in refused else _only_value(decode(data[start:stop]), path)
            for at, (start, stop) in enumerate(pairwise(offsets.tolist()))
        ]
    if header["format"] == "msgpack" and Ext in map(type, values):
        values = [_cell_key(*one) if as_key else one[0] for one in map(unpack, values)]
    if kind := header.get("times", {}).get(name_of(path)):
        times = [at for at, one in enumerate(values) if type(one) is int and INT64_MIN <= one <= INT64_MAX]
        texts = iso_texts(np.array([values[at] for at in times], np.int64), kind)
        for at, text in zip(times, texts, strict=True):
            values[at] = text
    return values


def column_values(
    header: Mapping[str, Any], buffers: Sequence[Buffer], refused: Collection[int], path: Path, as_key: bool
) -> list[Any]:
    """Do `values_of` for one path, in a batch of columns."""
    name, missing = name_of(path), [None] * int(header["event_count"])
    views = [
        one for one in column_views(header, buffers) if one.name == name and (as_key or not one.is_further)
    ]
    found = {view.key: _values_of_view(view, refused, path) for view in views}
    if len(found) < 2:
        return found.get(name, missing)
    readings = zip(*[found.get(Further(name, kind), missing) for kind in (NUMBER, TEXT, TRUTH)], strict=True)
    return list(map(_cell_key, found[name], readings))


def _values_of_view(view: ColumnView, refused: Collection[int], path: Path) -> list[Any]:
    values: list[Any] = [None]
    if view.text_offsets is not None:
        text = view.values.tobytes()
        values += [
            text[start:stop].decode(errors="replace") for start, stop in pairwise(view.text_offsets.tolist())
        ]
    elif view.time is not None:
        values += iso_texts(view.values, view.time)
    else:
        values += (view.values != 0 if view.type == "bool" else view.values).tolist()
    places = of_events(view, path, np.arange(1, len(values), dtype=np.uint64))
    places[list(refused)] = 0
    return list(map(values.__getitem__, places.tolist()))


def of_events(view: ColumnView, path: Path, numbers: U8) -> U8:
    """Given a number for each value of a column, return that of each event's only value at a path, or 0."""
    # Only the last name can be an array here, so any other position must be 0.
    positions = {at: step for at, step in enumerate(path) if isinstance(step, int)}
    if (offsets := view.list_offsets) is not None:
        position = positions.pop(max(set(range(len(path))) - set(positions)) + 1, None)
        is_one = lengths_of(offsets) == 1 if position is None else lengths_of(offsets) > position
        at = offsets[:-1] + min(position or 0, len(numbers))
        numbers = np.append(numbers, np.uint64(0)).take(at, mode="clip") * is_one
    if any(positions.values()):
        numbers[:] = 0
    return numbers if view.valid is None else numbers * (view.valid != 0)


@functools.lru_cache(1_024)
def path_of(text: str) -> Path:
    """Read a path as a rule would. Any other text is a name."""
    try:
        cursor = Cursor(text, EMPTY_SCHEMA, DEFAULT_LIMITS)
        path = cursor.path()
        cursor.expect_end()
    except CallerError:
        return (text,)
    return path


def _all_at_once(form: str, offsets: I8, data: memoryview, path: Path) -> list[Any] | None:
    """Decode only the members that can hold the key; None if the batch needs the general decoder."""
    count, documents = len(offsets) - 1, data[offsets.item(0) : offsets.item(-1)]
    try:
        names, decode = _decoder(form, name_of(path))
        events = decode(documents if form == "json" else _MSGPACK_ARRAY + count.to_bytes(4) + documents)
    except (*DECODE_ERRORS, ValueError):  # msgspec refuses some names of fields
        return None
    if len(events) != count:
        return None
    if len(names) == len(path) == 1 and list not in map(type, values := list(map(_first, events))):
        return values
    members = (dict(zip(names, msgspec.structs.astuple(event), strict=True)) for event in events)
    return [_only_value(one, path) for one in members]


@functools.lru_cache(1_024)
def _decoder(form: str, attribute: str) -> tuple[list[str], Callable[[Any], list[Any]]]:
    names = [attribute, *(attribute[:at] for at, character in enumerate(attribute) if character == ".")]
    rename = {f"m{at}": name for at, name in enumerate(names)}
    event: Any = msgspec.defstruct("Keyed", [(field, Any, None) for field in rename], rename=rename, gc=False)
    if form == "json":
        return names, msgspec.json.Decoder(event).decode_lines
    return names, msgspec.msgpack.Decoder(list[event], ext_hook=decode_extension).decode


def name_of(path: Path) -> str:
    """Return the attribute of a path, without its positions."""
    return ".".join([step for step in path if isinstance(step, str)])


def _only_value(event: Any, path: Path) -> Any:
    found = _values(event, str(path[0])) if len(path) == 1 else _values_by_position(event, _steps_of(path), 0)
    values = list(islice(found, 2))
    return values[0] if len(values) == 1 else None


@functools.lru_cache(1_024)
def _steps_of(path: Path) -> Path:
    """Split the names of a path at their dots."""
    steps: list[str | int] = []
    for step in path:
        steps += step.split(".") if isinstance(step, str) else [step]
    return tuple(steps)


def _values_by_position(value: Any, steps: Path, at: int) -> Iterator[Any]:
    """Yield what `event_tree.values_at` finds at ``steps[at:]``, without the cost of the whole tree."""
    while at < len(steps) and isinstance(position := steps[at], int):
        array = value if isinstance(value, list) else [value]
        if position >= len(array):
            return
        value, at = array[position], at + 1
    if isinstance(value, list):
        for one in value:
            yield from _values_by_position(one, steps, at)
    elif isinstance(value, dict):
        name = None
        for after, step in enumerate(steps[at:], at + 1):
            if isinstance(step, str):
                name = step if name is None else f"{name}.{step}"
                if name in value:
                    yield from _values_by_position(value[name], steps, after)
            elif step:  # a dot in a name stands for one object, which has only the position 0
                return
    elif value is not None and at == len(steps):
        yield value


def _values(value: Any, path: str) -> Iterator[Any]:
    """Yield the values at a path. As in rules, a dot is a step into an object, or part of a name."""
    if isinstance(value, list):
        for one in value:
            yield from _values(one, path)
    elif isinstance(value, dict):
        for at, character in enumerate(f"{path}." if path else ""):
            if character == "." and path[:at] in value:
                yield from _values(value[path[:at]], path[at + 1 :])
    elif value is not None and not path:
        yield value
