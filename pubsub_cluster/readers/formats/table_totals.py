"""Finds the rows of totals and subtotals in a table, so that they are not matched as events.

A label is not proof, because a firm may be named Total. A row therefore counts as a total only if it is
labelled so, all its numbers add up, and nothing else identifies it, as a time does a meter's reading. In
doubt it stays: a lost event is worse than a total that is matched.
"""

import math
import re
from collections import Counter, deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice, pairwise, zip_longest
from typing import Any, TypeAlias

from pubsub_cluster.readers.formats.csv_cells import MISSING, Column, NumberCell
from pubsub_cluster.readers.numerals import marks_of, parse_number, split_amount
from pubsub_cluster.readers.source import Source

NumberedRows: TypeAlias = list[tuple[int, list[str]]]
type _Sums = list[float]
"""The sum of each column, and then the number of rows."""

_LABEL_COLUMNS, _COLUMNS_MAX, _GROUPS_MAX, _SAMPLE_CELLS = 4, 100, 30, 20
_WORD = (
    "(grand |sub[- ]?|sous-|zwischen|gesamt|end)?(total(s|e|es)?|totaal|sum(me|a|ma)?|gesamt|ergebnis)"
    "|итого|всего|razem|[合小総]計|[合小总]计"
)
_LABEL = rf"(?i)^\W*({_WORD})([ :*(]|$)| ({_WORD}):? *$"  # also for pyarrow
_label_word = re.compile(_LABEL)
_is_subtotal = re.compile(r"(?i)sub|zwischen").search


class Totals:
    """The running sums of a table's columns."""

    def __init__(self, source: Source, columns: Sequence[Column]) -> None:
        self._source = source
        is_active = "*" not in source.options.text_columns
        self._columns = [column for column in columns if is_active and column.idx < _COLUMNS_MAX]
        self._sums = self._summed([])
        self._starts: deque[_Sums] = deque(maxlen=_GROUPS_MAX)  # the sums at the last rows of totals

    def without_totals(self, rows: NumberedRows) -> NumberedRows:
        """Return the rows that are events."""
        if not self._columns:
            return rows
        firsts = {cell for _, cells in rows for cell in cells[:_LABEL_COLUMNS]}
        labels = set(filter(_label_word.search, firsts))
        places = [i for i, (_, cells) in enumerate(rows) if labels and labels & {*cells[:_LABEL_COLUMNS]}]
        groups = [self._summed(rows[a + 1 : b]) for a, b in pairwise([-1, *places, len(rows)])]
        dropped = set()
        for i, (before, after) in zip(places, pairwise(groups), strict=True):
            self._sums = _plus(self._sums, before)
            line, cells = rows[i]
            label = next(filter(labels.__contains__, cells))
            # Further words name a group, as in "East Total", or the table's foot. Else they may be a firm's.
            words = _further_words(label)
            is_group = words in firsts if words else _is_subtotal(label)
            may_be_total = not words or is_group or (i == places[-1] and not any(after[:-1]))
            amounts = self._amounts(dict(enumerate(cells)))
            rows_min = 1 if is_group or self._starts else 2  # to repeat one other row is weak evidence
            if may_be_total and self._adds_up(amounts, after, rows_min):
                dropped.add(line)
                self._starts.append(self._sums)
                text = f"rows of totals were skipped, the first on line {line}. --text '*' keeps them."
                self._source.note(text, "totals")
                continue
            if amounts or words:  # a measured total, such as a meter's, is no part of the sum in the foot
                self._sums = _plus(self._sums, self._summed([rows[i]]))
            if not words:
                text = f"line {line} has {label!r} but is not just the sum of other rows, so it is an event."
                self._source.note(text, "no totals")
        self._sums = _plus(self._sums, groups[-1])
        return [row for row in rows if row[0] not in dropped] if dropped else rows

    def takes(self, table: Any) -> bool:
        """Add the rows of an Arrow table, unless one of them may be a total."""
        import pyarrow.compute as pc

        arrays = {column.idx: table[column.name] for column in self._columns}
        for label_idx in arrays.keys() & range(_LABEL_COLUMNS):
            for i in _labelled(arrays[label_idx]):
                values = {idx: array[i].as_py() for idx, array in arrays.items()}
                cells = {idx: str(value) for idx, value in values.items() if value is not None}
                if not _further_words(cells[label_idx]) or self._amounts(cells):
                    return False
        sums = [pc.sum(one).as_py() or 0 if one.type in ("int64", "double") else 0 for one in arrays.values()]
        self._sums = _plus(self._sums, [*sums, len(table)])
        return True

    def _amounts(self, cells: dict[int, str]) -> dict[int, float]:
        """Return the numbers after a row's label; none if it has anything else, which identifies it."""
        amounts = {}
        label_idx = min((idx for idx in cells if _label_word.search(cells[idx])), default=_COLUMNS_MAX)
        for at, column in enumerate(self._columns):
            if (cell := cells.get(column.idx, "")).strip() not in MISSING and not _label_word.search(cell):
                if column.idx < label_idx or (amount := _amount(cell, column)) is None:
                    return {}
                amounts[at] = amount
        return amounts

    def _adds_up(self, amounts: dict[int, float], after: _Sums, rows_min: int) -> bool:
        """Return whether the amounts sum up the rows above, those since an earlier total, or those below."""
        for sums in (self._sums, *(_plus(self._sums, start, -1) for start in self._starts), after):
            others = [at for at, amount in amounts.items() if not _is_close(amount, sums[at])]
            has_sum = sums[-1] >= rows_min and any(amounts[at] for at in amounts.keys() - others)
            if has_sum and all(_is_close(amounts[at], sums[at] / sums[-1]) for at in others):  # averages
                return True
        return False

    def _summed(self, rows: NumberedRows) -> _Sums:
        by_idx = dict(enumerate(islice(zip_longest(*(cells for _, cells in rows)), _COLUMNS_MAX)))
        return [*(_sum(list(filter(None, by_idx.get(one.idx, ()))), one) for one in self._columns), len(rows)]


def _further_words(label: str) -> str:
    return _label_word.sub("", label).strip(" :*()")


def _sum(cells: list[str], column: Column) -> float:
    if all(_amount(cell, column) is None for cell in cells[:_SAMPLE_CELLS]):
        return 0
    with suppress(ValueError):
        if column.decimal != "," and math.isfinite(total := sum(map(float, cells))):
            return total
    return sum((_amount(cell, column) or 0) * count for cell, count in Counter(cells).items())


def _amount(cell: str, column: Column) -> float | None:
    """Return a cell's number, whatever currency it has."""
    if type(cell) is NumberCell:
        return cell.number
    marks = marks_of(numeral := split_amount(cell.strip())[0])
    return parse_number(numeral, marks if len(marks) == 1 else column.decimal or ".")


def _labelled(column: Any) -> list[int]:
    """Return the positions of the labels in a column of an Arrow table."""
    import pyarrow as pa
    import pyarrow.compute as pc

    # One search through all the text takes a fraction of the time of one for each cell.
    chunks = column.chunks if pa.types.is_string(column.type) else ()
    text = pa.scalar(b"".join(chunk.buffers()[2] or b"" for chunk in chunks))
    if not pc.match_substring_regex(text.cast(pa.string(), safe=False), f"(?i){_WORD}").as_py():
        return []
    return list(pc.indices_nonzero(pc.match_substring_regex(column, _LABEL)).to_pylist())


def _plus(first: _Sums, second: _Sums, sign: int = 1) -> _Sums:
    return [a + sign * b for a, b in zip(first, second, strict=True)]


def _is_close(total: float, exact: float) -> bool:
    """Allow for cents that were rounded in each row."""
    return math.isclose(total, exact, abs_tol=min(0.021, abs(total) / 1_000))
