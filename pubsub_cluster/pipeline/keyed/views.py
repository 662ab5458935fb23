"""Says what a condition can see of an event, so that a backtest can reuse its outcome for similar events.

A *term* is a view of the events and a constant. Two events look alike to it if their numbers lie clearly on
the same side of the constant, or else if their cells are equal. Only the naive matcher ever gives an outcome.
So a term that sees too much costs time, and only one that sees too little would be wrong.
"""

import math
import re
from collections.abc import Iterator
from functools import cached_property, lru_cache
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from pubsub_cluster.base.arrays import F8, U8, expand_slices
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.language.events import FlatEvent, event_reader
from pubsub_cluster.language.expression import (
    COMPARISONS,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
    Expression,
    Is,
    Operator,
    Presence,
    Reading,
    Reference,
    Term,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.readings import read
from pubsub_cluster.language.schema import DomainKind, Schema
from pubsub_cluster.pipeline.matching.engine import LIMITS
from pubsub_cluster.pipeline.matching.invalid_values import INVALID
from pubsub_cluster.protocol.batch.decode import decode_payload, exact_values
from pubsub_cluster.protocol.batch.decode_columns import decode_columns
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch, TextEntries, event_values

type Subject = Term | Atom | Is | None
"""What a view shows: a term's value, whether an attribute exists or is not null, or the whole event."""
ROUNDING = 2.0**-50  # a bound of the relative error of one operation, or of a decimal as a double
_NUMBER, _TEXT, _CELL = 1, 2, 3
_EMPTY_LIST = {"json": re.compile(rb"\[\s*\]"), "msgpack": re.compile(rb"\x90")}
_ON_ARRAYS = {"+": np.add, "-": np.subtract, "*": np.multiply, "/": np.divide, "%": np.fmod}


class View(NamedTuple):
    """For each event: a number or NaN, a bound of its error, and hashes of its kinds and of its values.

    Both hashes are 0 for a missing value. So is `cells` for arithmetic that lacks an operand.
    """

    numbers: F8
    errors: F8
    kinds: U8
    cells: U8


def terms_of(condition: Expression, schema: Schema) -> Iterator[tuple[Subject, float]]:
    """Yield the terms of a condition and of its remainder. With NaN, only the cells count."""
    for node, scope in predicates_of(condition):
        paths = paths_of(node)
        if scope is not None or not paths or any(int in map(type, path) for path in paths):
            yield None, math.nan
        elif isinstance(node, Atom) and node.operator in (Operator.EXISTS, Operator.NOT_EXISTS):
            yield Atom(node.attribute, Operator.EXISTS), math.nan
        elif isinstance(node, Is) and node.presence in (Presence.NOT_NULL, Presence.PRESENT):
            yield Is(node.path, Presence.NOT_NULL), math.nan
        elif isinstance(node, Atom | Comparison):
            yield from _compared(node, schema) or [(Reference(path), math.nan) for path in paths]
        else:
            yield None, math.nan


def _compared(node: Atom | Comparison, schema: Schema) -> list[tuple[Subject, float]]:
    """Return the terms of a predicate that compares numbers; none for any other."""
    if node.reading not in (None, Reading.NUMBER) or not _has_plain_numbers(node, schema):
        return []
    if isinstance(node, Comparison):
        if isinstance(node.right, int | float) and abs(node.right) < 1e300:
            return [(node.left, node.right)]
        return (
            [(node.left, node.right)]
            if node.right == -math.inf
            else [(Arithmetic("-", node.left, node.right), 0)]
        )
    own = Reference((str(node.attribute),))
    if node.is_on_text or node.operator not in (*COMPARISONS, Operator.BETWEEN):
        return []
    if node.other is not None:
        return [(Arithmetic("-", own, Reference((node.other,))), 0)]
    constants = (node.lo, node.hi) if node.operator is Operator.BETWEEN else (node.value,)
    numbers = [one for one in constants if isinstance(one, int | float) and not isinstance(one, bool)]
    is_plain = len(numbers) == len(constants) and all(
        type(one) is float or abs(one) < 1e300 for one in numbers
    )
    return [(own, one) for one in numbers] if is_plain else []


def _has_plain_numbers(node: Atom | Computed, schema: Schema) -> bool:
    """In an atom, the constant of a declared timestamp has a unit."""
    declared = filter(None, (schema.get(full_name(path, None)) for path in paths_of(node)))
    domains = {DomainKind.INTEGER, DomainKind.FLOAT, *[DomainKind.TIMESTAMP] * isinstance(node, Comparison)}
    return all(one.domain in domains for one in declared)


class Views:
    """The views of some events under one schema. `first` is a number that no earlier event has had."""

    def __init__(self, payload: Payload, schema: Schema, first: int) -> None:
        self._payload, self._schema, self._count = payload, schema, payload.header["event_count"]
        self._is_table, self._is_whole = payload.header["format"] == "columns", False
        self._own_cells = mixed(np.arange(first, first + self._count, dtype=np.uint64))
        self._decoded = RawBatch(self._count, {}, {}, {}, {})  # the columns that views have needed
        self._attribute = lru_cache(None)(self._read)
        self.event = lru_cache(1)(self._event)

    def _event(self, at: int) -> FlatEvent:
        """Return an event, with at least the attributes of the views so far."""
        if self._is_table:
            return event_values(self._whole if self._is_whole else self._decoded, at)
        return next(exact_values(*self._payload[:2], [at], self._schema, LIMITS))

    def of(self, subject: Subject) -> View:
        """Return a view."""
        self.event.cache_clear()
        nothing, zeros = np.full(self._count, np.nan), np.zeros(self._count, np.uint64)
        match subject:
            case Reference(path):
                return self._attribute(full_name(path, None))
            case Arithmetic(sign, left, right):
                return _calculated(sign, self.of(left), self.of(right))
            case Atom() | Is():
                view = self._attribute(full_name(paths_of(subject)[0], None))
                # An object has no value, but is not null.
                absent = self._own_cells if isinstance(subject, Is) and not self._is_table else view.cells
                return View(nothing, nothing, zeros, np.where(view.kinds > 0, 1, absent))
            case None:
                self._is_whole = True
                return View(nothing, nothing, zeros, self._own_cells)
        numbers = np.full(self._count, subject if abs(subject) < 1e300 else np.nan, np.float64)
        return View(numbers, abs(numbers) * ROUNDING, zeros, zeros + np.uint64(1))

    @cached_property
    def _whole(self) -> RawBatch:
        return decode_payload(*self._payload[:2], self._schema, LIMITS)

    def _read(self, name: str) -> View:
        raw = self._column(name) if self._is_table else self._whole
        of_numbers, texts, booleans = entries = raw.attributes.get(name, AttributeEntries())
        counts = sum((np.bincount(one.event, minlength=self._count) for one in entries if one), np.int64(0))
        numbers, kinds = np.full(self._count, np.nan), np.zeros(self._count, np.uint64)
        cells = np.zeros(self._count, np.uint64)
        if booleans:
            np.add.at(cells, booleans.event, mixed(booleans.value + np.uint64(1 << 40)))
            kinds[booleans.event] = _TEXT
        if texts:
            numbers[texts.event], hashes = _read_texts(texts)
            np.add.at(cells, texts.event, hashes)
            kinds[texts.event] = _TEXT
        if of_numbers:
            event, whole, part = of_numbers
            numbers[event], kinds[event] = np.where(abs(part) < 1, whole + part, part), _NUMBER
            np.add.at(cells, event, mixed(mixed(whole.view(np.uint64) + np.uint64(1)) + part.view(np.uint64)))
        is_single = np.broadcast_to(counts == 1, self._count).copy()
        if (at := (raw.cells or {}).get(name)) is not None:  # a cell is read by its number, if it has one
            is_single[at], kinds[at], cells[at] = kinds[at] == _NUMBER, _CELL, ~cells[at]
        numbers[~is_single] = np.nan
        # A hash does not show all digits of a wide integer, nor an empty list, which may be one of several.
        is_unclear = (
            self._may_have_empty_list & (np.isnan(numbers) if "." in name else kinds == 0) & (name != INVALID)
        )
        is_unclear[[one.event for one in (raw.wide or {}).get(name, ())]] = True
        return View(numbers, abs(numbers) * ROUNDING, kinds, np.where(is_unclear, self._own_cells, cells))

    def _column(self, name: str) -> RawBatch:
        raw = decode_columns(*self._payload[:2], event_reader(self._schema, LIMITS), {name})
        for field in "attributes", "wide", "cells":
            getattr(self._decoded, field).update(getattr(raw, field) or {})
        return raw

    @cached_property
    def _may_have_empty_list(self) -> np.ndarray:
        found = np.zeros(self._count + 2, np.bool_)
        if not self._is_table:
            offsets, data = self._payload.buffers
            places = [one.start() for one in _EMPTY_LIST[self._payload.header["format"]].finditer(data)]
            found[np.frombuffer(offsets, np.int64).searchsorted(places, "right")] = True
        return found[1:-1]


def _read_texts(texts: TextEntries) -> tuple[F8, U8]:
    """Return the number that each text spells, or NaN, and its hash."""
    sizes = texts.end - texts.start
    buffers = np.append(0, sizes.cumsum()), texts.data[expand_slices(texts.start, sizes)]
    encoded = pa.LargeStringArray.from_buffers(len(sizes), *map(pa.py_buffer, buffers)).dictionary_encode()
    values, at = encoded.dictionary.to_pylist(), encoded.indices.to_numpy()
    # Two attributes compare as times if they can.
    numbers = [
        None if len(one) == len("20260131") and one.isdigit() else read(Reading.NUMBER, one) for one in values
    ]
    return np.array(numbers, np.float64)[at], mixed(np.array(list(map(hash, values))).view(np.uint64))[at]


def _calculated(sign: str, left: View, right: View) -> View:
    """Arithmetic is exact, so its approximation needs a bound of the error."""
    with np.errstate(all="ignore"):
        numbers, errors = _ON_ARRAYS[sign](left.numbers, right.numbers), left.errors + right.errors
        if sign == "*":
            errors = abs(left.numbers) * right.errors + (abs(right.numbers) + right.errors) * left.errors
        elif sign in "/%":
            quotient, least = abs(left.numbers / right.numbers), abs(right.numbers) - right.errors
            errors = np.where(least > 0, left.errors + quotient * right.errors, np.nan)
            if sign == "/":
                errors /= least
            else:  # near a multiple of the divisor, the remainder jumps
                errors[(abs(numbers) <= errors) | (abs(numbers) >= least - errors)] = np.nan
        errors += abs(numbers) * ROUNDING + 1e-300
    kinds, cells = (
        mixed(ones + np.uint64(1)) + others for ones, others in zip(left[2:], right[2:], strict=True)
    )
    return View(numbers, errors, kinds, cells * ((left.cells != 0) & (right.cells != 0)))
