"""Finds the compiled rules that `binding` may rewrite or refuse, without parsing the others.

It looks at each distinct predicate, mostly with array operations. A rule that is listed needlessly only
costs the time to parse it.
"""

from collections.abc import Callable

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.checks.storage import SHAPE, expression_of_shape
from pubsub_cluster.language.expression import Atom, Reading, predicates_of
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.readings import source_name, split_name
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.directory import Directory
from pubsub_cluster.pipeline.matching.column_types import UNREADABLE, UNTYPED, ColumnTypes, Family
from pubsub_cluster.pipeline.matching.engine import rows_using
from pubsub_cluster.pipeline.typed.binding import Binder
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.codec import (
    ATTRIBUTE_KIND,
    PSEUDO_PREDICATE_NUMBERS,
    TEXT_OPERATOR_NAMES,
    further_attributes,
)

_ANY_KIND, _NO_KIND = -1, -2
_KINDS = {
    None: _ANY_KIND,
    Family.NUMBER: ValueKind.NUMBER,
    Family.BOOLEAN: ValueKind.BOOLEAN,
    Family.TEXT: ValueKind.TEXT,
}
_FAMILIES = {
    Reading.NUMBER: {Family.NUMBER},
    Reading.TIME: {Family.INSTANT, Family.LOCAL_TIME},
    Reading.DATE: {Family.DATE},
}


def suspect_rows(
    catalogue: CatalogueReader,
    directory: Directory | None,
    columns: ColumnTypes,
    schema: Schema,
    is_unchanged: Callable[[bytes], bool],
) -> npt.NDArray[np.intp]:
    """Return the rows of a part, ascending. `is_unchanged` judges a stored `clear_when`."""
    table = catalogue.columns
    names = list(map(catalogue.attribute_name, range(catalogue.capacity.attributes)))
    # The last item stands for the attribute number -1, which is any attribute or none.
    expected = np.array([*(_expected_kind(name, columns, schema) for name in names), _ANY_KIND])
    is_object = np.array(
        [*((columns.find(name)[1] or UNTYPED).family is Family.OBJECT for name in names), False]
    )
    is_renamed = np.array(
        [*(is_replaced(name, columns, schema) or columns.lacks(source_name(name)) for name in names), False]
    )
    own, other = expected[table.predicate_attribute], expected[table.predicate_other]
    kind = table.predicate_kind
    is_suspect = (own != _ANY_KIND) & (own != _value_kinds(catalogue)) & (kind != PredicateKind.EXISTS)
    is_suspect |= is_object[table.predicate_attribute]
    is_numeric = (own == ValueKind.NUMBER) & (other == ValueKind.NUMBER)
    is_suspect = np.where(kind == PredicateKind.COMPARE, ~is_numeric, is_suspect)
    is_suspect &= ~np.isin(table.predicate_operator, PSEUDO_PREDICATE_NUMBERS)
    is_suspect |= (own == ValueKind.TEXT) & _may_have_date(catalogue)
    is_suspect |= is_renamed[table.predicate_attribute] | is_renamed[table.predicate_other]
    phrases, further = further_attributes(table, np.arange(len(kind)))
    is_suspect[phrases[is_renamed[further]]] = True
    for at in np.flatnonzero(table.predicate_operator == TEXT_OPERATOR_NAMES.index(SHAPE)).tolist():
        is_suspect[at] |= not _is_plain_check(catalogue.predicate(at), columns, schema)

    rows = rows_using(catalogue, np.flatnonzero(is_suspect))
    # A rule without clauses has lost its predicates, as `a BETWEEN 1 AND '5'` does.
    rows = np.union1d(rows, np.flatnonzero(np.diff(table.clause_start >> 1) == 0))
    if directory is None:
        return rows
    numbers = np.unique(directory.status[directory.status >= 0]).tolist()
    changed = [number for number in numbers if not is_unchanged(directory.condition(number))]
    return np.union1d(rows, np.flatnonzero(np.isin(directory.status, changed)))


def is_replaced(name: str, columns: ColumnTypes, schema: Schema) -> bool:
    """Return whether every rule that names an attribute is rewritten or refused because of that."""
    found, kind = columns.find(name := source_name(name))
    if kind is None and "." in name:  # such as a coordinate of a place that rules cannot read
        kind = columns.find(name.rpartition(".")[0])[1]
        return kind is not None and kind.family in UNREADABLE
    return schema.get(name) is None and kind is not None and (found != name or kind.family in UNREADABLE)


def _expected_kind(name: str, columns: ColumnTypes, schema: Schema) -> int:
    """Return the kind of constants with which a predicate on a stored attribute needs no binding."""
    reading, plain = split_name(name)
    if schema.get(plain) is not None:
        return _ANY_KIND
    if reading is Reading.TIME and columns.zone != "UTC":  # its constants were read as times in UTC
        return _NO_KIND
    if (kind := columns.find(plain)[1]) is None or kind.family is None:
        return _ANY_KIND
    if reading is not Reading.PLAIN:
        return _ANY_KIND if kind.family in _FAMILIES[reading] else _NO_KIND
    return _NO_KIND if kind.width or kind.collation else _KINDS.get(kind.family, _NO_KIND)


def _value_kinds(catalogue: CatalogueReader) -> npt.NDArray[np.int8]:
    """Return the kind of each predicate's constants, or `ATTRIBUTE_KIND` if a set has several."""
    table = catalogue.columns
    kinds = np.where(table.predicate_kind == PredicateKind.TEXT, ValueKind.TEXT, table.predicate_value_kind)
    sets = np.flatnonzero((table.predicate_kind == PredicateKind.SET) & (table.predicate_constant_count > 0))
    starts = table.predicate_constant_start[sets]  # the members are sorted by kind
    first = table.constant_kind[starts]
    last = table.constant_kind[starts + table.predicate_constant_count[sets] - 1]
    kinds[sets] = np.where(first == last, first, ATTRIBUTE_KIND)
    return kinds.astype(np.int8)


def _may_have_date(catalogue: CatalogueReader) -> npt.NDArray[np.bool_]:
    """Return which predicates have a constant with the size and the first hyphen of a date."""
    table = catalogue.columns
    sized = np.flatnonzero(
        (table.constant_kind == ValueKind.TEXT) & (table.constant_size == len("2026-01-31"))
    )
    dates = sized[table.heap[table.constant_whole[sized] + len("2026")] == ord("-")]
    start = table.predicate_constant_start
    has_member = dates.searchsorted(start) < dates.searchsorted(start + table.predicate_constant_count)
    # The ends of a range of texts are numbers of constants.
    has_end = np.isin(table.predicate_lo_whole, dates) | np.isin(table.predicate_hi_whole, dates)
    return np.asarray((table.predicate_kind != PredicateKind.TEXT) & (has_member | has_end))


def _is_plain_check(shape: Predicate, columns: ColumnTypes, schema: Schema) -> bool:
    """Return whether all rules with a check of this shape can keep it. Only atoms depend on constants."""
    check, binder = expression_of_shape(shape, int), Binder(columns, schema)
    if any(isinstance(predicate, Atom) for predicate, _ in predicates_of(check)):
        return False
    try:
        return binder.bind(check, b'"') == check and not binder.needs_layer
    except CallerError:
        return False
