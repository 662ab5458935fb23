"""Reads the key of every event of a batch, which is one attribute or several, and hashes it.

A value is a string, a number or a Boolean, alone or as the only value of an array. 7, 7.0 and "7" are the
same key, but not "07". A date or time is its ISO text. The hashes are stored, so they must not change.
"""

import functools
import itertools
import re
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from enum import Enum, auto
from typing import Any

import numpy as np

from pubsub_cluster.alerts.attributes import column_values, name_of, of_events, path_of, row_values
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import lengths_of, mixed
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.expression import Path
from pubsub_cluster.language.timestamps import iso_text
from pubsub_cluster.language.values import encode_texts
from pubsub_cluster.protocol.batch import Buffer, column_views
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.validation import ColumnView
from pubsub_cluster.protocol.queues import Key

_INTEGER, _TEXT, _OTHER = map(np.uint64, (0x243F6A8885A308D3, 0x13198A2E03707344, 0xA4093822299F31D0))
_WORD_MASKS = np.array([(1 << 8 * size) - 1 for size in range(9)], np.uint64)
MIXED_PARTS_MAX = 6  # each part doubles the ways in which a stored key may mix numbers and text
_DECIMAL = re.compile(rb"0|-?[1-9][0-9]{0,63}")


class Spelling(Enum):
    """How an integer or its decimal text is hashed. Up to 0.8.0, state was stored `AS_WRITTEN`."""

    AS_INTEGER = auto()
    AS_WRITTEN = auto()
    AS_TEXT = auto()


def parts_to_hash(key: Key) -> list[list[tuple[Key, Spelling]]]:
    """Return the attributes and spellings whose hashes `spellings_of` takes."""
    names = (key,) if isinstance(key, str) else key
    if len(names) > MIXED_PARTS_MAX:
        return [[(key, one) for one in Spelling]]
    return [[(name, Spelling.AS_INTEGER), (name, Spelling.AS_TEXT)] for name in names]


def spellings_of(parts: Sequence[Sequence[U8]]) -> list[U8]:
    """Return each hash under which some keys may be stored, the present one first."""
    choices = [[first, *[one for one in others if (one != first).any()]] for first, *others in parts]
    return [functools.reduce(_joined, chosen) for chosen in itertools.product(*choices)]


def event_keys(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    refused: Collection[int],
    key: Key,
    spelling: Spelling = Spelling.AS_INTEGER,
) -> U8:
    """Return a hash of each event's key; 0 if it lacks any part, or was refused."""
    if not isinstance(key, str):
        return functools.reduce(_joined, (event_keys(header, buffers, refused, one, spelling) for one in key))
    # An attribute may be called ``a[0]``, as a column of a file can.
    keys = _of_path(header, buffers, refused, (key,), spelling)
    if (path := path_of(key)) != (key,) and not keys.all():
        keys = np.where(keys, keys, _of_path(header, buffers, refused, path, spelling))
    return keys


def _joined(first: U8, second: U8) -> U8:
    keys: U8 = mixed(mixed(first) + second) * ((first != 0) & (second != 0))
    return keys


def _of_path(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    refused: Collection[int],
    path: Path,
    spelling: Spelling,
) -> U8:
    attribute = name_of(path)
    if header["format"] == "columns":
        views = [view for view in column_views(header, buffers) if view.name == attribute]
        if len(views) > 1:  # it has cells
            return keys_of_values(column_values(header, buffers, refused, path, as_key=True), spelling)
        keys = _of_column(views[0], path, spelling) if views else np.zeros(header["event_count"], np.uint64)
        keys[list(refused)] = 0
        return keys
    values = row_values(header, buffers, refused, path, as_key=True)
    return keys_of_values(values, spelling)


def _of_column(view: ColumnView, path: Path, spelling: Spelling) -> U8:
    if view.text_offsets is not None:
        keys = _of_strings(view.text_offsets, view.values.tobytes(), spelling)
    elif view.time is not None:
        keys = _of_texts(*encode_texts(iso_texts(view.values, view.time)), _TEXT)
    elif view.type in ("bool", "float64"):
        keys = keys_of_values(
            view.values.astype(np.bool_ if view.type == "bool" else np.float64).tolist(), spelling
        )
    else:
        keys = _of_integers(view.values.astype(np.int64), spelling)
    return of_events(view, path, keys)


def keys_of_values(values: list[Any], spelling: Spelling = Spelling.AS_INTEGER) -> U8:
    """Return the hash of each value; 0 if it can be no key."""
    kinds = set(map(type, values))
    if kinds == {str}:
        return _of_strings(*encode_texts(values), spelling)
    if kinds == {int} and min(values) >= INT64_MIN and max(values) <= INT64_MAX:
        return _of_integers(np.array(values, np.int64), spelling)
    integers: dict[int, int] = {}
    texts: dict[int, str] = {}
    others: dict[int, str] = {}
    for at, value in enumerate(values):
        if type(value) is float and value.is_integer():
            value = int(value)
        elif isinstance(value, datetime):
            value = iso_text(value)
        if type(value) is str or (
            spelling is Spelling.AS_TEXT and type(value) is int and abs(value) < 10**64
        ):
            texts[at] = str(value)
        elif type(value) is int and INT64_MIN <= value <= INT64_MAX:
            integers[at] = value
        elif type(value) in (int, float, bool) and value == value:  # NaN is a missing value
            others[at] = hex(value) if type(value) is int else repr(value)
    keys = np.zeros(len(values), np.uint64)
    keys[list(integers)] = _of_integers(np.array(list(integers.values()), np.int64), spelling)
    keys[list(texts)] = _of_strings(*encode_texts(list(texts.values())), spelling)
    keys[list(others)] = _of_texts(*encode_texts(list(others.values())), _OTHER)
    return keys


def _of_integers(values: I8, spelling: Spelling) -> U8:
    if spelling is Spelling.AS_TEXT:
        return _of_texts(*encode_texts(list(map(str, values.tolist()))), _TEXT)
    return mixed(values.view(np.uint64) + _INTEGER)


def _of_strings(offsets: I8, data: bytes, spelling: Spelling) -> U8:
    keys = _of_texts(offsets, data, _TEXT)
    if spelling is not Spelling.AS_INTEGER:
        return keys
    at = (np.frombuffer(data + b":", np.uint8)[offsets[:-1]] <= ord("9")).nonzero()[0]
    if len(at):
        spans = zip(at.tolist(), offsets[at].tolist(), offsets[at + 1].tolist(), strict=True)
        if found := {one: int(text[0]) for one, *span in spans if (text := _DECIMAL.fullmatch(data, *span))}:
            keys[list(found)] = keys_of_values(list(found.values()), spelling)
    return keys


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
