"""Finds the rows of totals and subtotals in a table, so that they are not matched as events.

A label is not proof, because a firm may be named Total. A row therefore counts as a total only if it is
labelled so, its numbers add up, and nothing else identifies it, as a time does a meter's reading.
"""

from __future__ import annotations

import math
import re
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice, pairwise, zip_longest
from typing import Any, TypeAlias

from pubsub_cluster.readers.formats.csv_cells import MISSING, Column, NumberCell
from pubsub_cluster.readers.numerals import marks_of, parse_number, split_amount
from pubsub_cluster.readers.source import Source

NumberedRows: TypeAlias = list[tuple[int, list[str]]]
_Sums: TypeAlias = list[float]
"""The sum of each column, and then the number of rows."""

_LABEL_COLUMNS, _COLUMNS_MAX, _GROUPS_MAX, _SAMPLE_CELLS = 4, 100, 30, 20
_WORD = (
    "(grand |sub[- ]?|sous-|zwischen|gesamt|end)?(total(s|e|es)?|totaal|sum(me|a|ma)?|gesamt|ergebnis)"
    "|итого|всего|razem|[合小総]計|[合小总]计"
)
_LABEL = rf"(?i)^\W*({_WORD})([ :*(]|$)| ({_WORD}):? *$"  # also for pyarrow
_find_label, _is_bare_label = re.compile(_LABEL).search, re.compile(rf"(?i)\W*({_WORD})\W*").fullmatch


class Totals:
    """The running sums of a table's columns."""

    def __init__(self, source: Source, columns: Sequence[Column]) -> None:
        self._source = source
        self._is_active = "*" not in source.options.text_columns
        self._columns = {column.idx: column for column in columns if column.idx < _COLUMNS_MAX}
        self._width = max(self._columns, default=0) + 1
        self._zero = self._sums = [0.0] * (self._width + 1)
        self._starts: deque[_Sums] = deque(maxlen=_GROUPS_MAX)  # the sums at the last rows of totals

    def without_totals(self, rows: NumberedRows) -> NumberedRows:
        """Return the rows that are events."""
        if not self._is_active:
            return rows
        firsts = {cell for _, cells in rows for cell in cells[:_LABEL_COLUMNS]}
        labels = set(filter(_find_label, firsts))
        places = [i for i, (_, cells) in enumerate(rows) if labels and labels & {*cells[:_LABEL_COLUMNS]}]
        groups = [self._summed(rows[a + 1 : b]) for a, b in pairwise([-1, *places, len(rows)])]
        dropped = {line for line, is_foot in self._sum_lines([rows[i] for i in places], groups) if is_foot}
        return [row for row in rows if row[0] not in dropped] if dropped else rows

    def takes(self, table: Any, lines: Sequence[int]) -> bool:
        """Add the rows of an Arrow table, unless one of them is labelled and adds up."""
        if not self._is_active:
            return True
        arrays = {idx: table[column.name] for idx, column in self._columns.items()}
        before = self._sums
        if places := sorted({i for idx in arrays if idx < _LABEL_COLUMNS for i in _labelled(arrays[idx])}):
            cells = {idx: list(map(_cell, array.take(places).to_pylist())) for idx, array in arrays.items()}
            rows = [
                (lines[i], [cells[idx][at] if idx in cells else "" for idx in range(self._width)])
                for at, i in enumerate(places)
            ]
            # Only the columns in which these rows have numbers can decide.
            used = {idx: arrays[idx] for idx in arrays if any(self._amount(one, idx) for one in cells[idx])}
            groups = [self._summed_arrays(used, a + 1, b) for a, b in pairwise([-1, *places, len(table)])]
            if any(self._sum_lines(rows, groups)):
                self._sums = before
                return False
        self._sums = _plus(before, self._summed_arrays(arrays, 0, len(table)))
        return True

    def _sum_lines(self, labelled: NumberedRows, groups: list[_Sums]) -> Iterator[tuple[int, bool]]:
        """Add rows and groups. Instead of adding a sum, yield its line and whether it is only a total."""
        below = [sum(each) for each in zip(*groups, strict=True)]
        for (line, cells), (before, after) in zip(labelled, pairwise(groups), strict=True):
            self._sums, below = _plus(self._sums, before), _plus(below, before, -1)
            label_idx = next(at for at, cell in enumerate(cells) if _find_label(cell))
            above = [_plus(self._sums, start, -1) for start in (self._zero, *self._starts)]
            is_foot = False
            if self._adds_up(cells, label_idx, [*above, after, below]):
                is_foot = not any(self._identifies(cell, i, label_idx) for i, cell in enumerate(cells))
                yield line, is_foot  # before the row is recorded, because `takes` stops here
                self._starts.append(self._sums)
            else:
                self._sums = _plus(self._sums, self._summed([(line, cells)]))
            if is_foot:
                text = f"rows of totals were skipped, the first on line {line}. --text '*' keeps them."
                self._source.note(text, "totals")
            elif _is_bare_label(label := cells[label_idx]):
                text = f"line {line} has {label!r} but is not just the sum of other rows, so it is an event."
                self._source.note(text, "no totals")
        self._sums = _plus(self._sums, groups[-1])

    def _identifies(self, cell: str, idx: int, label_idx: int) -> bool:
        """A total has only its label, and numbers after it."""
        is_filled = idx in self._columns and cell.strip() not in MISSING and not _find_label(cell)
        return is_filled and (idx < label_idx or self._amount(cell, idx) is None)

    def _summed_arrays(self, arrays: dict[int, Any], start: int, stop: int) -> _Sums:
        import pyarrow as pa
        import pyarrow.compute as pc

        sums = [*self._zero[:-1], stop - start]
        for idx, whole in arrays.items():
            array = whole[start:stop]
            if pa.types.is_integer(array.type) or pa.types.is_floating(array.type):
                sums[idx] = pc.sum(array).as_py() or 0
            elif pa.types.is_string(array.type):
                array = array.drop_null()
                if self._has_amounts(array[:_SAMPLE_CELLS].to_pylist(), idx):
                    sums[idx] = self._sum(array.to_pylist(), idx)
        return sums

    def _adds_up(self, cells: list[str], label_idx: int, candidates: list[_Sums]) -> bool:
        own = {i: self._amount(cells[i], i) for i in range(label_idx + 1, min(len(cells), self._width))}
        amounts = {i: amount for i, amount in own.items() if amount}
        # That a row repeats one other row is weak evidence.
        is_sure = self._starts or re.search(r"(?i)(\w |sub-?)total\W*$|zwischen", cells[label_idx])
        for sums in candidates:
            if sums[-1] >= (1 if is_sure else 2):
                # Others may be averages. Small counts and ranks add up by chance: 1, 2, 3.
                equal = [amount for i, amount in amounts.items() if _is_close(amount, sums[i])]
                if 2 * len(equal) > len(amounts) or (sums[-1] > 1 and any(abs(n) >= 10 for n in equal)):
                    return True
        return False

    def _summed(self, rows: NumberedRows) -> _Sums:
        sums = [*self._zero[:-1], len(rows)]
        for i, column in enumerate(islice(zip_longest(*(cells for _, cells in rows)), self._width)):
            if self._has_amounts(cells := list(filter(None, column)), i):
                sums[i] = self._sum(cells, i)
        return sums

    def _has_amounts(self, cells: list[str], idx: int) -> bool:
        """Codes with a leading zero are not added up."""
        sample = cells[:_SAMPLE_CELLS]
        is_code = any(cell[0] == "0" and cell[1:2].isdecimal() for cell in sample)
        return not is_code and any(self._amount(cell, idx) is not None for cell in sample)

    def _sum(self, cells: list[str], idx: int) -> float:
        with suppress(ValueError):
            if self._columns[idx].decimal != "," and math.isfinite(total := sum(map(float, cells))):
                return total
        return sum((self._amount(cell, idx) or 0) * count for cell, count in Counter(cells).items())

    def _amount(self, cell: str, idx: int) -> float | None:
        """Return a cell's number, whatever currency it has."""
        if idx not in self._columns:
            return None
        if (stored := getattr(cell, "number", None)) is not None:
            return float(stored)
        marks = marks_of(numeral := split_amount(cell.strip())[0])
        return parse_number(numeral, marks if len(marks) == 1 else self._columns[idx].decimal or ".")


def _labelled(column: Any) -> list[int]:
    """Return the positions of the labels in a column of an Arrow table."""
    import pyarrow as pa
    import pyarrow.compute as pc

    # One search through all the text takes a fraction of the time of one for each cell.
    chunks = column.chunks if pa.types.is_string(column.type) else ()
    text = pa.scalar(b"".join(chunk.buffers()[2] or b"" for chunk in chunks))
    if not pc.match_substring_regex(text.cast(pa.string(), safe=False), f"(?i){_WORD}").as_py():
        return []
    found = pc.indices_nonzero(pc.match_substring_regex(column, _LABEL)).to_pylist()
    return [
        i for i in found if _find_label(column[i].as_py())
    ]  # for pyarrow, an accented letter is no letter


def _cell(value: Any) -> str:
    if type(value) not in (int, float):
        return value if isinstance(value, str) else ""
    cell = NumberCell(value)
    cell.number = value
    return cell


def _plus(first: _Sums, second: _Sums, sign: int = 1) -> _Sums:
    return [a + sign * b for a, b in zip(first, second, strict=True)]


def _is_close(total: float, exact: float) -> bool:
    """Allow for cents that were rounded in each row."""
    return math.isclose(total, exact, abs_tol=min(0.021, abs(total) / 1_000))
