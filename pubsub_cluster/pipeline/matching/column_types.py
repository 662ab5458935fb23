"""A table's columns and their types, and the settings of Spark that decide what a comparison means."""

import enum
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from datetime import tzinfo
from functools import cached_property
from typing import NamedTuple

from pubsub_cluster.language.schema import Attribute, DomainKind

_UTC = re.compile(r"(?:Etc/)?(?:UTC|UCT|UT|GMT|Z|Zulu|Universal|Greenwich)?(?:[+-]?00?(?::?00)?)?")
_OFFSET = re.compile(r"(?:UTC|UT|GMT)?([+-])(\d\d?)(?::?(\d\d))?")


def time_zone(name: str) -> tzinfo:
    """Return a zone that is spelt as `ColumnTypes.zone`."""
    return Attribute("time", DomainKind.TIMESTAMP, zone=name).time_zone


class Family(enum.Enum):
    """A group of types that take the same constants."""

    NUMBER = enum.auto()
    TEXT = enum.auto()
    BOOLEAN = enum.auto()
    DATE = enum.auto()
    LOCAL_TIME = enum.auto()  # TIMESTAMP_NTZ
    INSTANT = enum.auto()  # TIMESTAMP
    OBJECT = enum.auto()
    BINARY = enum.auto()  # and any other type that rules cannot read
    AMBIGUOUS = enum.auto()  # files spell its column in different cases


TIMES = frozenset({Family.DATE, Family.LOCAL_TIME, Family.INSTANT})
UNREADABLE = frozenset({Family.BINARY, Family.AMBIGUOUS})
_FAMILIES: dict[str, Family | None] = {
    **dict.fromkeys(("byte", "short", "integer", "long", "float", "double", "decimal"), Family.NUMBER),
    **dict.fromkeys(("string", "char", "varchar", "time"), Family.TEXT),
    **dict.fromkeys(("struct", "map"), Family.OBJECT),
    "boolean": Family.BOOLEAN,
    "date": Family.DATE,
    "timestamp_ntz": Family.LOCAL_TIME,
    "timestamp": Family.INSTANT,
    **dict.fromkeys(("variant", "void"), None),
    "ambiguous": Family.AMBIGUOUS,
}


class ValueType(NamedTuple):
    """The type of an attribute's values: Spark's name, the width of a CHAR, and a non-default collation.

    With `is_array`, the values are the elements of one array, which is not inside another or in a map.
    """

    name: str
    width: int = 0
    collation: str = ""
    is_array: bool = False

    @property
    def family(self) -> Family | None:
        """None if the values may be of any kind, as in a VARIANT."""
        return _FAMILIES.get(self.name, Family.BINARY)

    def __str__(self) -> str:
        name = f"CHAR({self.width})" if self.width else self.name.upper()
        return f"{name} COLLATE {self.collation}" if self.collation else name


UNTYPED = ValueType("variant")


def members_type(types: Iterable[tuple[str, ValueType]]) -> ValueType:
    """Return the type of all that is below a map, given the types in its values."""
    first, *others = (kind for _, kind in types)
    return UNTYPED if others else first._replace(is_array=False)


def array_types(path: str, types: Iterable[tuple[str, ValueType]]) -> Iterator[tuple[str, ValueType]]:
    """Yield the types in an array, given those in its elements."""
    return ((name, kind._replace(is_array=name == path)) for name, kind in types)


class TableColumn(NamedTuple):
    """A top-level column, described alike for Arrow and Spark.

    Attributes
    ----------
    kind : str
        ``long`` or ``string`` if it can hold event ids, ``void`` if all null, else the type's own name.
    paths : tuple of str
        The attributes that it can hold. One that ends in a dot stands for anything below it, as in a map.
    lost : tuple of str
        What `prepare events` has flattened away (`pipeline.matching.flattening`).
    types : tuple of (str, ValueType)
        As in `ColumnTypes`; the cells of a CSV file are `UNTYPED`.
    """

    name: str
    kind: str
    paths: tuple[str, ...]
    lost: tuple[str, ...] = ()
    types: tuple[tuple[str, ValueType], ...] = ()

    @property
    def is_binary(self) -> bool:
        """Whether it holds only bytes, or another type that no event can have."""
        return any(path == self.name and kind.family is Family.BINARY for path, kind in self.types)


@dataclass(frozen=True)
class ColumnTypes:
    """What a job knows about its events before it reads one.

    Attributes
    ----------
    types : tuple of (str, ValueType)
        By attribute, objects included. A name that ends in a dot stands for all members of a map.
    zone : str
        The session's time zone, spelt as `Attribute.zone` takes it.
    ignores_case : bool
        Whether a rule may spell a column's name in another case.
    flattened : tuple of (str, tuple of str)
        The columns of a prepared table, with what each has lost (`pipeline.matching.flattening`).
    is_complete : bool
        No event has any other attribute.
    """

    types: tuple[tuple[str, ValueType], ...]
    zone: str = "UTC"
    ignores_case: bool = True
    flattened: tuple[tuple[str, tuple[str, ...]], ...] = ()
    is_complete: bool = True

    @classmethod
    def of(
        cls, columns: Collection[TableColumn], session_zone: str, ignores_case: bool, is_complete: bool = True
    ) -> ColumnTypes:
        """Merge the types of several files. An attribute whose files disagree is `UNTYPED`."""
        merged: dict[str, ValueType] = {}
        for name, kind in (one for column in columns for one in column.types):
            known = merged.setdefault(name, kind)
            if known.name == "void":
                merged[name] = kind
            elif kind.name != "void" and (known.family, known[1:3]) != (kind.family, kind[1:3]):
                merged[name] = UNTYPED
        spellings = Counter(map(str.lower, {column.name for column in columns} if ignores_case else ()))
        for column in columns:
            if spellings[column.name.lower()] > 1:
                names = [column.name.lower(), *(name for name, _ in column.types)]
                merged |= dict.fromkeys(names, ValueType("ambiguous"))
        if _UTC.fullmatch(session_zone):
            session_zone = "UTC"
        elif offset := _OFFSET.fullmatch(session_zone):
            session_zone = f"{offset[1]}{offset[2]:0>2}:{offset[3] or '00'}"
        flattened = tuple(sorted({(column.name, column.lost) for column in columns if column.lost}))
        return cls(tuple(sorted(merged.items())), session_zone, ignores_case, flattened, is_complete)

    def find(self, name: str) -> tuple[str, ValueType | None]:
        """Return an attribute's name as the table spells it, and its type; None if no column can hold it."""
        dots = (at + 1 for at, character in enumerate(name) if character == ".")
        for end in (len(name), *dots):
            head = name[:end] if name[:end] in self._by_name else self._by_lower_name.get(name[:end].lower())
            if head is not None:
                return head + name[end:], self._by_name[head]
        return name, None

    def lacks(self, name: str) -> bool:
        """Return whether no event can have an attribute."""
        if not self.is_complete or self.find(name)[1] is not None:
            return False
        # A column's name may have dots, and one that is always null may stand for an object.
        return not any(
            one.startswith(f"{name}.") or (kind.name == "void" and name.startswith(f"{one}."))
            for one, kind in self.types
        )

    def zone_of_text(self, name: str) -> str:
        """Return the zone of an attribute's times without an offset. Typed dates and times count as UTC."""
        kind = self.find(name)[1]
        return self.zone if kind is None or kind.family not in TIMES else "UTC"

    @cached_property
    def _by_name(self) -> dict[str, ValueType]:
        return dict(self.types)

    @cached_property
    def _by_lower_name(self) -> dict[str, str | None]:
        names: dict[str, str | None] = {}
        for name in self._by_name if self.ignores_case else ():
            is_unclear = name.lower() in names and self._by_name[name].family is not Family.AMBIGUOUS
            names[name.lower()] = None if is_unclear else name
        return names
