"""Encodes canonical predicates as catalogue columns and decodes them.

A round trip gives an equal predicate; integral numbers are decoded as int.

A predicate on a reading is stored as one on the numbers of its hidden attribute (`language.readings`), so the
index and the kernels need no kind for it. Its second attribute is the one that events have.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import lru_cache
from typing import Any, TypeAlias

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, expand_slices
from pubsub_cluster.language.checks.storage import PSEUDO_PREDICATES
from pubsub_cluster.language.predicate import (
    KIND_OF_READING,
    READING_OF_KIND,
    CanonicalConstant,
    Predicate,
    PredicateKind,
    ValueKind,
)
from pubsub_cluster.language.readings import NAME_ERRORS, hidden_name, split_name
from pubsub_cluster.language.values import number_key, number_of_key
from pubsub_cluster.shm.catalogue.store import CatalogueColumns

TEXT_OPERATOR_NAMES: tuple[str, ...] = (
    "",
    "=",
    "!=",
    "in",
    "not in",
    "prefix",
    "suffix",
    "contains",
    "like",
    "matches",
    "in_network",
    "<",
    "<=",
    ">",
    ">=",
    "contains words",
    *PSEUDO_PREDICATES,
    "matches words",
)
"""`Predicate.text_operator` by its number in the column ``predicate_operator``."""

PSEUDO_PREDICATE_NUMBERS = tuple(map(TEXT_OPERATOR_NAMES.index, PSEUDO_PREDICATES))

FLAG_LO_OPEN = 1
FLAG_HI_OPEN = 2
FLAG_IGNORE_CASE = 4
FLAG_HAS_LO = 8
FLAG_HAS_HI = 16
FLAG_IGNORE_ACCENTS = 32
FLAG_STEMMED = 64
"""The predicate's last text is the language."""
FLAG_ALSO_IN = 128
ATTRIBUTE_KIND = 0
"""With `FLAG_ALSO_IN`, the last constants are of this kind: the numbers of further attributes."""

Record: TypeAlias = tuple[int | float, ...]
PREDICATE_COLUMNS = tuple(name for name in CatalogueColumns._fields if name.startswith("predicate_"))
CONSTANT_COLUMNS = ("constant_kind", "constant_whole", "constant_part", "constant_size")
_OPERATOR_NUMBER = {name: number for number, name in enumerate(TEXT_OPERATOR_NAMES)}
_NO_END = (0, 0.0)
_NUMBER, _TEXT = int(ValueKind.NUMBER), int(ValueKind.TEXT)
# Calling an enumeration takes ten times as long.
_PREDICATE_KINDS = {int(kind): kind for kind in PredicateKind}
_VALUE_KINDS = {int(kind): kind for kind in ValueKind}
_RANGE_KINDS = PredicateKind.RANGE, PredicateKind.EXCEPT
_COMPARE = PredicateKind.COMPARE
_hidden_name = lru_cache(1_024)(hidden_name)


class Heap:
    """Bytes to be appended to the heap; `end` is where the next ones go."""

    def __init__(self, end: int) -> None:
        self.end = end
        self.pieces: list[bytes] = []

    def add(self, text: bytes) -> int:
        """Append `text`; return where it starts."""
        start = self.end
        self.pieces.append(text)
        self.end = start + len(text)
        return start


def encode_predicates(
    predicates: Sequence[Predicate], number_of: Callable[[str], int], constant_count: int, heap: Heap
) -> tuple[list[Record], list[Record]]:
    """Return new predicates and their constants as records of `PREDICATE_COLUMNS` and `CONSTANT_COLUMNS`.

    Parameters
    ----------
    predicates : sequence of Predicate
    number_of : callable
        Gives an attribute's number by its name.
    constant_count : int
        Constants that are in the catalogue already.
    heap : Heap
        Receives the string data.
    """
    records: list[Record] = []
    constants: list[Record] = []

    def add_constant(kind: ValueKind, constant: CanonicalConstant) -> None:
        if isinstance(constant, bytes):
            constants.append((int(kind), heap.add(constant), 0.0, len(constant)))
        else:
            constants.append((int(kind), *number_key(constant), 0))

    def end_key(end: CanonicalConstant) -> tuple[int, float]:
        if type(end) is float and -1e18 < end < 1e18:  # as `number_key` does, for the most frequent case
            return (whole := int(end)), end - whole + 0.0
        if isinstance(end, bytes):
            add_constant(ValueKind.TEXT, end)
            return constant_count + len(constants) - 1, 0.0
        return number_key(end)

    for predicate in predicates:
        (
            kind,
            name,
            value_kind,
            lo,
            hi,
            lo_open,
            hi_open,
            members,
            operator,
            folded,
            other,
            accents,
            stemmed,
            also_in,
        ) = predicate
        if other is None and (reading := READING_OF_KIND.get(members[0][0] if members else value_kind)):
            name, other, value_kind = _hidden_name(reading, name), name, value_kind and ValueKind.NUMBER
        lo_key = hi_key = _NO_END
        flags = FLAG_IGNORE_CASE if folded else 0
        if lo is not None:
            lo_key = end_key(lo)
            flags |= FLAG_HAS_LO
        if hi is not None:
            hi_key = lo_key if hi is lo else end_key(hi)
            flags |= FLAG_HAS_HI
        if lo_open:
            flags |= FLAG_LO_OPEN
        if hi_open:
            flags |= FLAG_HI_OPEN
        if also_in:
            flags |= FLAG_ALSO_IN
        if accents:
            flags |= FLAG_IGNORE_ACCENTS
        if stemmed is not None:
            flags |= FLAG_STEMMED
            members = (*members, (ValueKind.TEXT, stemmed.encode()))
        records.append(
            (
                int(kind),
                -1 if name is None else number_of(name),
                -1 if other is None else number_of(other),
                int(value_kind or 0),
                flags,
                _OPERATOR_NUMBER[operator],
                lo_key[0],
                lo_key[1],
                hi_key[0],
                hi_key[1],
                constant_count + len(constants),
                len(members) + len(also_in),
            )
        )
        for member_kind, member in members:  # lists can be long, so the usual members need no call
            if type(member) is int:
                constants.append((_NUMBER, member, 0.0, 0))
            elif type(member) is bytes:
                constants.append((_TEXT, heap.add(member), 0.0, len(member)))
            elif type(member) is float:
                whole, part = number_key(member)
                constants.append((_NUMBER, whole, part, 0))
            else:
                add_constant(member_kind, member)
        for further in also_in:
            constants.append((ATTRIBUTE_KIND, number_of(further), 0.0, 0))
    return records, constants


def decode_predicate(
    columns: CatalogueColumns, predicate_idx: int, attribute: str | None, other: str | None
) -> Predicate:
    """Return a predicate of the catalogue; its attributes' names are given by the caller."""
    kind = _PREDICATE_KINDS[int(columns.predicate_kind[predicate_idx])]
    value_kind = _VALUE_KINDS[int(columns.predicate_value_kind[predicate_idx]) or 1]
    flags = int(columns.predicate_flags[predicate_idx])
    lo: CanonicalConstant | None = None
    hi: CanonicalConstant | None = None
    lo_key = columns.predicate_lo_whole[predicate_idx], columns.predicate_lo_part[predicate_idx]
    hi_key = columns.predicate_hi_whole[predicate_idx], columns.predicate_hi_part[predicate_idx]
    if flags & FLAG_HAS_LO:
        lo = decode_end(columns, value_kind, *lo_key)
    if flags & FLAG_HAS_HI:
        hi = lo if lo is not None and hi_key == lo_key else decode_end(columns, value_kind, *hi_key)
    first = int(columns.predicate_constant_start[predicate_idx])
    count = int(columns.predicate_constant_count[predicate_idx])
    stemmed, also_in = None, []
    while flags & FLAG_ALSO_IN and columns.constant_kind[first + count - 1] == ATTRIBUTE_KIND:
        count -= 1
        also_in.append(attribute_name(columns, columns.constant_whole[first + count]))
    if flags & FLAG_STEMMED:
        count -= 1
        stemmed = _text(columns, first + count).decode()
    constants = [decode_constant(columns, idx) for idx in range(first, first + count)] if count else []
    if other is not None and kind is not _COMPARE:
        attribute, other, value_kind = other, None, KIND_OF_READING[split_name(str(attribute))[0]]
        constants = [(value_kind, number) for _, number in constants]
    return Predicate(
        kind,
        attribute,
        value_kind
        if kind in _RANGE_KINDS or (kind is _COMPARE and value_kind is not ValueKind.BOOLEAN)
        else None,
        lo,
        hi,
        bool(flags & FLAG_LO_OPEN),
        bool(flags & FLAG_HI_OPEN),
        tuple(constants),
        TEXT_OPERATOR_NAMES[int(columns.predicate_operator[predicate_idx])],
        bool(flags & FLAG_IGNORE_CASE),
        other,
        bool(flags & FLAG_IGNORE_ACCENTS),
        stemmed,
        tuple(also_in[::-1]),
    )


def single_texts(columns: CatalogueColumns, predicates: I8) -> Iterator[tuple[int, bytes, Hashable]]:
    """Yield the number of each predicate with just one text, that text, and a key of its other fields."""
    flags, counts = columns.predicate_flags[predicates], columns.predicate_constant_count[predicates]
    is_text = (columns.predicate_kind[predicates] == PredicateKind.TEXT) & (counts > 0)
    predicates = predicates[is_text & (flags & (FLAG_HAS_LO | FLAG_HAS_HI) == 0)]
    fields = (
        getattr(columns, f"predicate_{name}")[predicates].tolist()
        for name in ("attribute", "other", "operator", "flags", "constant_start", "constant_count")
    )
    kinds, wholes, sizes = columns.constant_kind.data, columns.constant_whole.data, columns.constant_size.data
    heap = columns.heap.data

    def text(at: int) -> bytes:
        return heap[wholes[at] : wholes[at] + sizes[at]].tobytes()

    for number, attribute, other, operator, flag, first, count in zip(
        predicates.tolist(), *fields, strict=True
    ):
        is_stemmed = bool(flag & FLAG_STEMMED)
        further, stop = first + 1 + is_stemmed, first + count
        if kinds[first] == _TEXT and (
            further == stop or (further < stop and kinds[further] == ATTRIBUTE_KIND)
        ):
            language, also_in = is_stemmed and text(first + 1), wholes[further:stop].tobytes()
            yield number, text(first), (attribute, other, operator, flag, language, also_in)


def attribute_name(columns: CatalogueColumns, attribute_idx: int) -> str:
    """Return an attribute's name."""
    start = int(columns.attribute_name_start[attribute_idx])
    stop = start + int(columns.attribute_name_size[attribute_idx])
    return columns.heap[start:stop].tobytes().decode(errors=NAME_ERRORS)


def event_attributes(columns: CatalogueColumns, predicates: I4 | I8) -> I4:
    """Return the attribute that each predicate reads in an event: not the hidden one, for a reading."""
    other = columns.predicate_other[predicates]
    is_hidden = (other >= 0) & (columns.predicate_kind[predicates] != _COMPARE)
    return np.where(is_hidden, other, columns.predicate_attribute[predicates])


def further_attributes(columns: CatalogueColumns, predicates: I8) -> tuple[I8, I8]:
    """Return a predicate and an attribute's number for each name in the `also_in` of some predicates."""
    predicates = predicates[columns.predicate_flags[predicates] & FLAG_ALSO_IN != 0]
    counts = columns.predicate_constant_count[predicates]
    constants = expand_slices(columns.predicate_constant_start[predicates], counts)
    is_name = columns.constant_kind[constants] == ATTRIBUTE_KIND
    return predicates.repeat(counts)[is_name], columns.constant_whole[constants[is_name]]


def decode_constant(columns: CatalogueColumns, constant_idx: int) -> tuple[ValueKind, CanonicalConstant]:
    """Return a constant of the catalogue with its kind."""
    kind = _VALUE_KINDS[int(columns.constant_kind[constant_idx])]
    if kind == ValueKind.TEXT:
        return kind, _text(columns, constant_idx)
    whole = int(columns.constant_whole[constant_idx])
    if kind == ValueKind.BOOLEAN:
        return kind, bool(whole)
    return kind, number_of_key(whole, float(columns.constant_part[constant_idx]))


def _text(columns: CatalogueColumns, constant_idx: int) -> bytes:
    start = int(columns.constant_whole[constant_idx])
    return columns.heap[start : start + int(columns.constant_size[constant_idx])].tobytes()


def decode_end(columns: CatalogueColumns, kind: ValueKind, whole: Any, part: Any) -> CanonicalConstant:
    """Return an end of a range, given its two columns."""
    if kind == ValueKind.TEXT:
        return decode_constant(columns, int(whole))[1]
    if kind == ValueKind.BOOLEAN:
        return bool(whole)
    return number_of_key(int(whole), float(part))
