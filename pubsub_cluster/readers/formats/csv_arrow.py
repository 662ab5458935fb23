"""Reads a stretch of CSV with pyarrow, where that gives the same values as `csv_cells`.

Cells are parsed as text and then cast, because pyarrow's own conversion reads 007 and 0x7 as seven.

Without this module, `match` takes 4.2 times the CPU time on the flights as CSV.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv as arrow_csv

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.cells import NUMBER, TEXT, TRUTH, Further
from pubsub_cluster.protocol.batch.from_arrow import arrow_table
from pubsub_cluster.readers.columns import TABLE_COLUMNS_MAX
from pubsub_cluster.readers.csv_dialect import CsvDialect
from pubsub_cluster.readers.formats.csv_cells import (
    GUARD_STARTS,
    MISSING,
    SAMPLE_CELLS,
    CellReader,
    Column,
    Kind,
)
from pubsub_cluster.readers.numerals import MAY_BE_NUMBER
from pubsub_cluster.readers.truth_values import TRUTH_VALUES

_EXACT_FLOAT_MAX = 2.0**53


class _IrregularError(Exception):
    """The stretch has something that only the general reader handles."""


class Rows(NamedTuple):
    """The complete rows of a stretch, their lines, and the start of a last row whose quote is still open."""

    table: Any
    numbers: Sequence[int]
    next_line: int
    rest: bytes


def read_table(text: bytes, first_line: int, dialect: CsvDialect, cells: CellReader) -> Rows | None:
    """Read the whole lines in `text`; return None if the general reader is needed."""
    if dialect.is_padded or not dialect.separator.isascii():
        return None
    try:
        line_ends, last_lines = _row_ends(text, dialect.separator)
        stop = line_ends[last_lines[-1]] + 1
        texts = _split(text[:stop], len(last_lines), dialect)
        columns = dict(pair for each in cells.columns for pair in _members(texts[each.idx], each, cells))
        _require(len(columns) <= TABLE_COLUMNS_MAX)
    except pa.ArrowInvalid, EventError, _IrregularError:
        return None
    next_line = first_line + int(last_lines[-1]) + 1
    numbers: Sequence[int] = range(first_line, next_line)
    if len(numbers) > len(last_lines):
        numbers = [first_line, *(last_lines[:-1] + first_line + 1).tolist()]
    return Rows(arrow_table(columns), numbers, next_line, text[stop:])


def _row_ends(text: bytes, separator: str) -> tuple[Any, Any]:
    """Return the offsets of all line feeds, and the indices of those that are outside quotes."""
    data = np.frombuffer(text, np.uint8)
    line_ends = np.flatnonzero(data == ord("\n"))
    if b'"' not in text:
        return line_ends, np.arange(len(line_ends))
    quotes = np.flatnonzero(data == ord('"'))
    # Counting quotes is only right if each one is doubled or at the edge of a field.
    is_edge = np.zeros(256, np.bool_)
    is_edge[list(f'{separator}"\r\n'.encode())] = True
    _require(is_edge[data[quotes[::2] - 1]].all() and is_edge[data[quotes[1::2] + 1]].all())
    last_lines = np.flatnonzero(quotes.searchsorted(line_ends) % 2 == 0)
    _require(len(last_lines))
    return line_ends, last_lines


def _require(condition: object) -> None:
    if not condition:
        raise _IrregularError


def _split(text: bytes, row_count: int, dialect: CsvDialect) -> list[Any]:
    """Return the cells by column; empty ones are null."""
    names = [str(i) for i in range(len(dialect.columns))]
    table = arrow_csv.read_csv(
        pa.BufferReader(text),
        arrow_csv.ReadOptions(column_names=names, use_threads=False, block_size=len(text) + 1),
        arrow_csv.ParseOptions(
            delimiter=dialect.separator, ignore_empty_lines=False, newlines_in_values=True
        ),
        arrow_csv.ConvertOptions(
            column_types=dict.fromkeys(names, pa.string()),
            null_values=[""],
            strings_can_be_null=True,
            check_utf8=False,
        ),
    )
    _require(len(table) == row_count)
    arrays = [each.chunk(0) if each.num_chunks == 1 else each.combine_chunks() for each in table.columns]
    for name, array in zip(dialect.columns[1:], arrays[1:], strict=True):
        _require(name or array.null_count == len(array))
    _require(pc.index(arrays[-1], dialect.columns[-1]).as_py() < 0)  # a repeated header
    is_empty = np.ones(len(table), np.bool_)
    for array in arrays:
        is_empty &= np.diff(_buffers(_trimmed(array))[0]) == 0
        if not is_empty.any():
            return arrays
    raise _IrregularError


def _buffers(array: Any) -> tuple[Any, Any]:
    """Return the offsets and bytes of an array of strings."""
    _, offsets, data = array.buffers()
    bounds = np.frombuffer(offsets, np.int32, len(array) + 1)
    return bounds, np.frombuffer(data or b"", np.uint8, bounds[-1])


def _trimmed(array: Any) -> Any:
    data = _buffers(array)[1]
    if data.view(np.int8).min(initial=127) > ord(" "):  # bytes beyond ASCII are negative
        return array
    trimmed = pc.utf8_trim_whitespace(array)
    return array if len(_buffers(trimmed)[1]) == len(data) else _without(trimmed, [""])


def _without(array: Any, missing: list[str]) -> Any:
    return pc.if_else(pc.is_in(array, pa.array(missing)), None, array)


def _members(texts: Any, column: Column, cells: CellReader) -> Iterator[tuple[str | Further, Any]]:
    """Yield the values of a column and its further readings."""
    if column.kind not in (Kind.VERBATIM, Kind.STRING):
        texts = _trimmed(texts)
    values = _typed(texts, column, cells)
    yield column.name, values
    if not column.readings or values.null_count == len(values):
        return
    is_text = pa.types.is_string(values.type)
    if values.null_count > texts.null_count:
        texts = pc.if_else(values.is_valid(), texts, None)
    if NUMBER in column.readings and is_text:
        numbers = _by_distinct(texts, partial(cells.reading, column, NUMBER), MAY_BE_NUMBER)
        if numbers.null_count < len(numbers):
            yield Further(column.name, NUMBER), numbers
    if TEXT in column.readings and not is_text:
        yield Further(column.name, TEXT), texts
    if TRUTH in column.readings and not pa.types.is_boolean(values.type):
        found = pc.index_in(pc.utf8_lower(texts) if is_text else texts, pa.array(TRUTH_VALUES))
        if found.null_count < len(found):
            yield Further(column.name, TRUTH), pa.array(TRUTH_VALUES.values()).take(found)


def _by_distinct(texts: Any, number_of: Callable[[str], Any], pattern: str = "") -> Any:
    """Convert each distinct text that has a pattern to a number or None, in Python."""
    if not pc.any(pc.match_substring_regex(texts, pattern)).as_py():
        return pa.nulls(len(texts))
    coded = texts.dictionary_encode()
    distinct = pc.if_else(pc.match_substring_regex(coded.dictionary, pattern), coded.dictionary, None)
    if pattern and pc.all(pc.match_substring_regex(distinct, "^[0-9]{1,15}$")).as_py():  # codes
        return distinct.cast(pa.int64()).take(coded.indices)
    numbers = [text and number_of(text) for text in distinct.to_pylist()]
    _require(all(type(one) is not str and abs(one or 0) < _EXACT_FLOAT_MAX for one in numbers))
    return pa.array(numbers).take(coded.indices)


def _typed(array: Any, column: Column, cells: CellReader) -> Any:
    if column.kind is Kind.VERBATIM or array.null_count == len(array):
        return array
    offsets, data = _buffers(array)
    if len(data):
        first = data.take(offsets[:-1], mode="clip")
        if any((first == ord(sign)).any() for sign in GUARD_STARTS):
            _require(not pc.any(pc.match_substring_regex(array, r"""^(="|'[-+=@\pN])""")).as_py())
    if column.kind is Kind.STRING:
        _require(not cells.dates.formats)
        return array
    if column.kind is Kind.UNKNOWN:
        cells.infer(column, _without(array, list(MISSING)).drop_null()[:SAMPLE_CELLS].to_pylist())
    if column.kind is Kind.TEXT:
        return array
    if column.kind is Kind.NUMBER:
        try:
            return _numbers(array, column, cells)
        except pa.ArrowInvalid, _IrregularError:  # such as amounts with a currency
            return _by_distinct(array, partial(cells.plain_number, column))
    array = _without(array, list(MISSING))
    if column.kind is Kind.BOOLEAN:
        _require(column.domain or _buffers(array)[1].min(initial=255) > ord("9"))
        return array.cast(pa.bool_())
    if column.kind is not Kind.UNKNOWN:
        _require(not cells.dates.formats)
        if not pc.all(pc.match_substring_regex(array, r"^\d{4}-"), min_count=0).as_py():
            return _numbers(array, column, cells)
    return array


def _numbers(array: Any, column: Column, cells: CellReader) -> Any:
    offsets, data = _buffers(array)
    if data.max(initial=0) > ord("9"):
        array = _without(array, list(MISSING))
        offsets, data = _buffers(array)
        _require(column.domain or not (data == ord("E")).any())  # 12E3 is a code
    if not len(data):
        return array
    first = data.take(offsets[:-1], mode="clip")
    _require(not (first == ord("+")).any())
    if column.domain is None:
        zeros = np.flatnonzero(first == ord("0"))
        seconds = offsets[zeros] + 1
        _require(not (data[seconds[seconds < offsets[zeros + 1]]] >= ord("0")).any())
    has_point, has_comma = ((data == ord(mark)).any() for mark in ".,")
    if not has_point and not has_comma and data.max() <= ord("9"):
        return array.cast(pa.int64())
    _require(
        not has_point or column.decimal == "." or (column.decimal is None and cells.is_point_plain(column))
    )
    if has_comma:
        _require(column.decimal == ",")
        array = pc.replace_substring(array, ",", ".")
    numbers = array.cast(pa.float64())
    _require(np.abs(np.frombuffer(numbers.buffers()[1], np.float64, len(numbers))).max() < _EXACT_FLOAT_MAX)
    if has_point:
        column.decimal = "."
    return numbers.cast(pa.int64()) if column.domain == "integer" else numbers
