"""Cells: values without a type, which rules may compare as a number, as text or as a truth value.

The CSV cell ``09`` satisfies both ``hour >= 9`` and ``hour = '09'``. Its event shows one of these readings,
and receivers see only that one. An array could not do this job: arithmetic needs one value, and ``a < b``
must not hold because of the order of two texts.

No name stands for a reading, so nothing that a publisher calls a member can act on another one. A cell is a
value of its own in MessagePack (`pack`), and has `Further` columns in a table. JSON has no cells.
"""

from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from itertools import compress
from typing import Any, Final, NamedTuple, Self

import msgspec
from msgspec.msgpack import Ext

from pubsub_cluster.language.documents import DECODERS, packable
from pubsub_cluster.language.values import Value

NUMBER, TEXT, TRUTH = KINDS = range(3)
"""The kinds of readings, in the order that a cell has them."""
KIND_OF: Final[dict[type, int]] = {int: NUMBER, float: NUMBER, str: TEXT, bool: TRUTH}
CELL_EXTENSION: Final = 2
"""MessagePack extension type of a cell: an array of the kind that it shows, and each reading or nil."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, int | float | None, str | None, bool | None]).decode


class Cell(tuple[Value, ...]):
    """The readings of one cell, in the order of `KINDS`. Terms use only the first."""

    __slots__ = ()

    @classmethod
    def of(cls, readings: Iterable[Value]) -> Cell:
        """Return the cell with these readings, in any order."""
        return cls(sorted(readings, key=lambda reading: KIND_OF[type(reading)]))


def pack(shown: Value, readings: list[Any]) -> Value | Ext:
    """Return a value with a reading or None for each of `KINDS`; the value itself if it has no others."""
    readings[kind := KIND_OF[type(shown)]] = shown
    if readings.count(None) == len(KINDS) - 1:
        return shown
    try:
        return Ext(CELL_EXTENSION, _encode((kind, *readings)))
    except OverflowError:
        return Ext(CELL_EXTENSION, _encode(packable((kind, *readings))))


def unpack(value: Any) -> tuple[Any, Sequence[Any]]:
    """Undo `pack`. Anything but a well-formed cell is returned as it is, without readings."""
    if type(value) is not Ext or value.code != CELL_EXTENSION:
        return value, ()
    try:
        try:
            kind, *readings = _decode(value.data)
        except msgspec.ValidationError:  # its number may be a wide integer
            kind, number, *others = DECODERS["msgpack"](bytes(value.data))
            kind, _, *others = _decode(_encode((kind, None, *others)))
            readings = [number if type(number) is int else None, *others]
    except msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError:
        return value, ()
    is_valid = kind in KINDS and readings[kind] is not None and readings[NUMBER] == readings[NUMBER]
    return (readings[kind], readings) if is_valid else (value, ())


class Further(NamedTuple):
    """In place of a name: the column that has one further reading of the cells of another."""

    name: str
    kind: int


class Row(dict[str, Any]):
    """An event that looks like a plain dictionary, and keeps the further readings of its cells."""

    __slots__ = ("_places", "_values")
    _places: Mapping[str, Sequence[int]]  # of each cell and its readings among the values; -1 for none
    _values: Sequence[Any]

    @classmethod
    def many(cls, columns: Collection[str | Further], rows: Iterable[Sequence[Any]]) -> Iterator[Row]:
        """Yield the events of rows that have a value or None for each column."""
        names = {name: at for at, name in enumerate(columns) if not isinstance(name, Further)}
        is_shown, places = [name in names for name in columns], dict[str, list[int]]()
        for at, column in enumerate(columns):
            if isinstance(column, Further) and column.name in names:
                places.setdefault(column.name, [names[column.name], -1, -1, -1])[1 + column.kind] = at
        for values in rows:
            row = cls(zip(names, compress(values, is_shown), strict=True))
            if None in row.values():
                row = cls({name: value for name, value in row.items() if value is not None})
            row._places, row._values = places, values
            yield row

    @classmethod
    def of(cls, members: Mapping[Any, Any]) -> Row:
        """Return the event of one row, given its values by column."""
        return next(cls.many(members, [tuple(members.values())]))

    @classmethod
    def _joined(cls, first: Mapping[str, Any], second: Mapping[str, Any]) -> Self:
        row, places, values = cls({**first, **second}), dict[str, Sequence[int]](), list[Any]()
        for one in first, second:
            for name, own in getattr(one, "_places", {}).items():
                places[name] = [at if at < 0 else at + len(values) for at in own]
            values += getattr(one, "_values", ())
        row._places, row._values = places, values
        return row

    def copy(self) -> Self:
        """Return a copy with the same readings."""
        row = type(self)(self)
        row._places, row._values = getattr(self, "_places", {}), getattr(self, "_values", ())
        return row

    def __or__(self, other: Any) -> Any:
        return self._joined(self, other) if isinstance(other, dict) else NotImplemented

    def __ror__(self, other: Any) -> Any:
        return self._joined(other, self) if isinstance(other, dict) else NotImplemented

    def with_readings(self) -> dict[str, Any]:
        """Return the event to publish, with its cells packed. A value that has been changed is no cell."""
        event, values = dict(self), (*getattr(self, "_values", ()), None)
        for name, (at, number, text, truth) in getattr(self, "_places", {}).items():
            if type(shown := values[at]) in KIND_OF and event.get(name) == shown:
                event[name] = pack(shown, [values[number], values[text], values[truth]])
        return event


class RowLine(bytes):
    """The JSON of a row, which takes the row along. What is made from it is plain JSON again."""

    row: Row


def line_of(row: Row) -> bytes:
    """Return the JSON of a row: a `RowLine` if its table has cells."""
    text = msgspec.json.encode(row)
    if not row._places:
        return text
    line = RowLine(text)
    line.row = row
    return line


class _Everything:
    def __contains__(self, _: object) -> bool:
        return True

    def __reduce__(self) -> str:
        return "ALL_READINGS"


ALL_READINGS: Final[Container[Further]] = _Everything()
"""The further readings to produce for rules that are not known, such as those of a cluster."""


def comparable_readings(left: Sequence[Value], right: Sequence[Value]) -> tuple[Sequence[Value], ...]:
    """Return what to compare of two attributes.

    A cell has the kind of the other side's one value. Two cells are numbers if both can be, or else text.
    """
    sides = left, right
    if Cell not in map(type, sides) or any(type(side) is not Cell and len(side) != 1 for side in sides):
        return sides
    are_numbers = KIND_OF[type(left[0])] == KIND_OF[type(right[0])] == NUMBER
    kind = NUMBER if are_numbers else TEXT
    kind = next((KIND_OF[type(side[0])] for side in sides if type(side) is not Cell), kind)
    return tuple([one for one in side if KIND_OF[type(one)] == kind] for side in sides)
