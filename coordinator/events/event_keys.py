"""Reads the key of every event of a batch, which is one attribute or several, and hashes it.

A value is a string, a number or a Boolean, alone or as the only value of an array. 7 and 7.0 are the same
key, and "7" is another. A date or time is its ISO text. The hashes are stored, so they must not change.
"""

from __future__ import annotations

import functools
import operator
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import islice, pairwise
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.grouping import lengths_of, mixed
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.documents import DECODERS
from pubsub_cluster.language.expression import Path
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_cursor import Cursor
from pubsub_cluster.language.timestamps import iso_text
from pubsub_cluster.language.values import encode_texts
from pubsub_cluster.protocol.batch import Buffer, column_views
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, Payload
from pubsub_cluster.protocol.batch.slicing import pieces_of
from pubsub_cluster.protocol.batch.validation import ColumnView
from pubsub_cluster.protocol.queues import Key

_INTEGER, _TEXT, _OTHER = map(np.uint64, (0x243F6A8885A308D3, 0x13198A2E03707344, 0xA4093822299F31D0))
_WORD_MASKS = np.array([(1 << 8 * size) - 1 for size in range(9)], np.uint64)
KEPT_HASHES_MAX = 1 << 20
STEP_KEYS = 1 << 16  # plain attributes in one turn of the loop
# A name with dots, or with positions, takes as long as so many of those in events of up to this size.
STEPS_WEIGHT, TREE_WEIGHT, WEIGHED_SIZE_BYTES = 6, 40, 1_024
_MSGPACK_ARRAY = b"\xdd"
_first = operator.attrgetter("m0")


class BatchKeys(msgspec.Struct):
    """Does `event_keys` for one batch, and keeps the hashes of a few keys."""

    header: Mapping[str, Any]
    buffers: Sequence[Buffer]
    refused: Collection[int]
    known: dict[Key, U8] = {}

    def __call__(self, key: Key) -> Steps[U8]:
        """Return the hashes, which must not be changed."""
        if (keys := self.known.get(key)) is None:
            keys = yield from self._read(key)
            if len(self.known) * len(keys) <= KEPT_HASHES_MAX:
                self.known[key] = keys
        return keys

    def _read(self, key: Key) -> Steps[U8]:
        header, count = self.header, self.header["event_count"]
        names = (key,) if isinstance(key, str) else key
        weight = len(names)
        if header["format"] != "columns":
            nested = sum([TREE_WEIGHT if "[" in one else STEPS_WEIGHT * ("." in one) for one in names])
            weight += nested * (1 + len(self.buffers[1]) // max(count * WEIGHED_SIZE_BYTES, 1))
        if count <= (step := max(STEP_KEYS // weight, 1)):
            return event_keys(header, self.buffers, self.refused, key)
        parts = []
        for first, piece in pieces_of(Payload(dict(header), list(self.buffers), {}), step):
            yield None
            refused = {at for at in range(step) if first + at in self.refused} if self.refused else ()
            parts.append(event_keys(piece.header, piece.buffers, refused, key))
        return np.concatenate(parts)


def event_keys(
    header: Mapping[str, Any], buffers: Sequence[Buffer], refused: Collection[int], key: Key
) -> U8:
    """Return a hash of each event's key; 0 if it lacks any part, or was refused."""
    if not isinstance(key, str):
        return functools.reduce(_joined, (event_keys(header, buffers, refused, one) for one in key))
    # An attribute may be called ``a[0]``, as a column of a file can.
    keys = _of_path(header, buffers, refused, (key,))
    if (path := _path_of(key)) != (key,) and not keys.all():
        keys = np.where(keys, keys, _of_path(header, buffers, refused, path))
    return keys


def _joined(first: U8, second: U8) -> U8:
    keys: U8 = mixed(mixed(first) + second) * ((first != 0) & (second != 0))
    return keys


@functools.lru_cache(1_024)
def _path_of(text: str) -> Path:
    """Read a path as a rule would. Any other text is a name."""
    try:
        cursor = Cursor(text, EMPTY_SCHEMA, DEFAULT_LIMITS)
        path = cursor.path()
        cursor.expect_end()
    except CallerError:
        return (text,)
    return path


def _of_path(
    header: Mapping[str, Any], buffers: Sequence[Buffer], refused: Collection[int], path: Path
) -> U8:
    attribute = _name_of(path)
    if header["format"] == "columns":
        views = [view for view in column_views(header, buffers) if view.name == attribute]
        keys = _of_column(views[0], path) if views else np.zeros(header["event_count"], np.uint64)
        keys[list(refused)] = 0
        return keys
    offsets, data = np.frombuffer(buffers[0], "<i8"), memoryview(buffers[1])
    values = None if refused else _all_at_once(header["format"], offsets, data, path)
    if values is None:
        decode = DECODERS[header["format"]]
        values = [
            None if at in refused else _only_value(decode(data[start:stop]), path)
            for at, (start, stop) in enumerate(pairwise(offsets.tolist()))
        ]
    if kind := header.get("times", {}).get(attribute):
        times = [at for at, one in enumerate(values) if type(one) is int and INT64_MIN <= one <= INT64_MAX]
        texts = iso_texts(np.array([values[at] for at in times], np.int64), kind)
        for at, text in zip(times, texts, strict=True):
            values[at] = text
    return _of_values(values)


def _all_at_once(form: str, offsets: I8, data: memoryview, path: Path) -> list[Any] | None:
    """Decode only the members that can hold the key; None if the batch needs the general decoder."""
    count, documents = len(offsets) - 1, data[offsets.item(0) : offsets.item(-1)]
    try:
        names, decode = _decoder(form, _name_of(path))
        events = decode(documents if form == "json" else _MSGPACK_ARRAY + count.to_bytes(4) + documents)
    except (*DECODE_ERRORS, ValueError):  # msgspec refuses some names of fields
        return None
    if len(events) != count:
        return None
    if len(names) == len(path) == 1:
        values = list(map(_first, events))
        if list not in (kinds := set(map(type, values))) and msgspec.msgpack.Ext not in kinds:
            return values
    members = (dict(zip(names, msgspec.structs.astuple(event), strict=True)) for event in events)
    values = [_only_value(one, path) for one in members]
    return None if msgspec.msgpack.Ext in set(map(type, values)) else values


@functools.lru_cache(1_024)
def _decoder(form: str, attribute: str) -> tuple[list[str], Callable[[Any], list[Any]]]:
    names = [attribute, *(attribute[:at] for at, character in enumerate(attribute) if character == ".")]
    rename = {f"m{at}": name for at, name in enumerate(names)}
    event: Any = msgspec.defstruct("Keyed", [(field, Any, None) for field in rename], rename=rename, gc=False)
    if form == "json":
        return names, msgspec.json.Decoder(event).decode_lines
    return names, msgspec.msgpack.Decoder(list[event]).decode


def _name_of(path: Path) -> str:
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


def _of_column(view: ColumnView, path: Path) -> U8:
    if view.text_offsets is not None:
        keys = _of_texts(view.text_offsets, view.values.tobytes(), _TEXT)
    elif view.time is not None:
        keys = _of_texts(*encode_texts(iso_texts(view.values, view.time)), _TEXT)
    elif view.type in ("bool", "float64"):
        keys = _of_values(view.values.astype(np.bool_ if view.type == "bool" else np.float64).tolist())
    else:
        keys = _of_integers(view.values.astype(np.int64))
    # Only the last name can be an array here, so any other position must be 0.
    positions = {at: step for at, step in enumerate(path) if isinstance(step, int)}
    if (offsets := view.list_offsets) is not None:
        position = positions.pop(max(set(range(len(path))) - set(positions)) + 1, None)
        is_one = lengths_of(offsets) == 1 if position is None else lengths_of(offsets) > position
        at = offsets[:-1] + min(position or 0, len(keys))
        keys = np.append(keys, np.uint64(0)).take(at, mode="clip") * is_one
    if any(positions.values()):
        keys[:] = 0
    return keys if view.valid is None else keys * (view.valid != 0)


def _of_values(values: list[Any]) -> U8:
    kinds = set(map(type, values))
    if kinds == {str}:
        return _of_texts(*encode_texts(values), _TEXT)
    if kinds == {int} and min(values) >= INT64_MIN and max(values) <= INT64_MAX:
        return _of_integers(np.array(values, np.int64))
    integers: dict[int, int] = {}
    texts: dict[int, str] = {}
    others: dict[int, str] = {}
    for at, value in enumerate(values):
        if type(value) is float and value.is_integer():
            value = int(value)
        elif type(value) is datetime:
            value = iso_text(value)
        if type(value) is str:
            texts[at] = value
        elif type(value) is int and INT64_MIN <= value <= INT64_MAX:
            integers[at] = value
        elif type(value) in (int, float, bool):
            others[at] = hex(value) if type(value) is int else repr(value)
    keys = np.zeros(len(values), np.uint64)
    keys[list(integers)] = _of_integers(np.array(list(integers.values()), np.int64))
    for found, kind in ((texts, _TEXT), (others, _OTHER)):
        keys[list(found)] = _of_texts(*encode_texts(list(found.values())), kind)
    return keys


def _of_integers(values: I8) -> U8:
    return mixed(values.view(np.uint64) + _INTEGER)


def _of_texts(offsets: I8, data: bytes, kind: np.uint64) -> U8:
    """Hash texts as the sum of their scrambled 8-byte words, each with its position."""
    sizes = lengths_of(offsets)
    counts = (sizes + 7) >> 3
    ends = np.zeros(len(counts) + 1, np.int64)
    counts.cumsum(out=ends[1:])
    position = np.arange(ends[-1]) - ends[:-1].repeat(counts)
    start = offsets[:-1].repeat(counts) + 8 * position
    words = np.ndarray(len(data) + 1, "<u8", data + bytes(8), strides=(1,))[start]
    words &= _WORD_MASKS[np.minimum(offsets[1:].repeat(counts) - start, 8)]
    sums = np.zeros(len(words) + 1, np.uint64)
    mixed(mixed(words) + mixed(position.view(np.uint64) + kind)).cumsum(out=sums[1:])
    return mixed(sums[ends[1:]] - sums[ends[:-1]] + mixed(sizes.view(np.uint64) + kind))
