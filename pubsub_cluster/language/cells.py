"""Cells: values without a type, which rules may compare as a number, as text or as a truth value.

The CSV cell ``09`` satisfies both ``hour >= 9`` and ``hour = '09'``. Its event shows one value, which is what
notifications and keys use. Each further reading travels in a hidden member or column, whose name is a mark
for the reading's kind followed by the attribute. An array could not do this job: arithmetic needs one value,
and ``a < b`` must not hold because of the order of two texts.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import compress
from typing import Any, Final

from pubsub_cluster.language.values import Value

NUMBER_MARK, TEXT_MARK, TRUTH_MARK = MARKS = ("\ufdd0", "\ufdd1", "\ufdd2")
"""Unicode reserves these noncharacters for a program's internal use. Readings come in this order."""
MARK_START: Final = NUMBER_MARK.encode()[:2]
"""The UTF-8 bytes that all marks begin with."""
MARK_OF: Final[dict[type, str]] = {int: NUMBER_MARK, float: NUMBER_MARK, str: TEXT_MARK, bool: TRUTH_MARK}


class Cell(tuple[Value, ...]):
    """The readings of one cell, in the order of `MARKS`. Terms use only the first."""

    __slots__ = ()

    @classmethod
    def of(cls, readings: Iterable[Value]) -> Cell:
        """Return the cell with these readings, in any order."""
        return cls(sorted(readings, key=lambda reading: MARK_OF[type(reading)]))


class Row(dict[str, Any]):
    """An event that looks like a plain dictionary, and keeps the further readings of its cells."""

    __slots__ = ("_names", "_values")
    _names: Sequence[str]
    _values: Sequence[Any]

    @classmethod
    def of(cls, event: Mapping[str, Any]) -> Row:
        """Hide the readings of an event."""
        return next(cls.many(tuple(event), [tuple(event.values())]))

    @classmethod
    def many(cls, names: tuple[str, ...], rows: Iterable[Sequence[Any]]) -> Iterator[Row]:
        """Yield the events of rows that have a value or None for each name, hidden ones included."""
        is_shown, shown_names = _shown_of(names)
        for values in rows:
            row = cls(zip(shown_names, compress(values, is_shown), strict=True))
            if None in row.values():
                row = cls({name: value for name, value in row.items() if value is not None})
            row._names, row._values = names, values
            yield row

    def with_readings(self) -> dict[str, Any]:
        """Return the event to publish. A value that the program has changed has no further readings."""
        pairs = zip(getattr(self, "_names", ()), getattr(self, "_values", ()), strict=True)
        whole = {name: value for name, value in pairs if value is not None}
        event = {}
        for name, value in self.items():
            event[name] = value
            if name in whole and whole[name] == value:
                event |= {mark + name: whole[mark + name] for mark in MARKS if mark + name in whole}
        return event


@lru_cache(256)
def _shown_of(names: tuple[str, ...]) -> tuple[list[bool], list[str]]:
    return [not is_reading(name) for name in names], [name for name in names if not is_reading(name)]


class _Everything:
    def __contains__(self, _: object) -> bool:
        return True

    def __reduce__(self) -> str:
        return "ALL_READINGS"


ALL_READINGS: Final[Container[str]] = _Everything()
"""The hidden names to produce for rules that are not known, such as those of a cluster."""


def is_reading(name: object) -> bool:
    """Return whether a member or column holds a further reading of another one."""
    return isinstance(name, str) and name.startswith(MARKS)


def shown(event: Mapping[str, Any]) -> dict[str, Any]:
    """Return an event without its further readings."""
    return {name: value for name, value in event.items() if not is_reading(name)}


def comparable_readings(left: Sequence[Value], right: Sequence[Value]) -> tuple[Sequence[Value], ...]:
    """Return what to compare of two attributes.

    A cell has the kind of the other side's one value. Two cells are numbers if both can be, or else text.
    """
    sides = left, right
    if Cell not in map(type, sides) or any(type(side) is not Cell and len(side) != 1 for side in sides):
        return sides
    are_numbers = MARK_OF[type(left[0])] == MARK_OF[type(right[0])] == NUMBER_MARK
    mark = NUMBER_MARK if are_numbers else TEXT_MARK
    mark = next((MARK_OF[type(side[0])] for side in sides if type(side) is not Cell), mark)
    return tuple([one for one in side if MARK_OF[type(one)] == mark] for side in sides)
