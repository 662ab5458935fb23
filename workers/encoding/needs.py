"""Works out from catalogue rows which events can need their text predicates.

The *source* of a text predicate is what it reads: some attributes, in one `Reading`. A *need* says that a
source matters for the events of one tenant that satisfy one equality. Each clause has a need for each of its
sources, and cannot hold for an event that lacks it, whatever its text predicates say.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, expand_slices
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import blocks_of, clause_ranges, literal_ranges
from pubsub_cluster.shm.catalogue.store import CatalogueColumns
from pubsub_cluster.shm.index.code_space import HAS_HI, HAS_LO

Bools = npt.NDArray[np.bool_]
NONE = -1
"""In place of a predicate: the default tenant, or no equality."""
MEMBERS_MAX = 64
"""A list of up to this many values counts as an equality."""


class Needs(NamedTuple):
    """A set of needs, as two sorted arrays of pairs of numbers. Predicates are those of the catalogue."""

    scope: I8  # a source, and the equality of a tenant
    need: I8  # a position in `scope`, and another equality

    def columns(self) -> tuple[I8, I8, I8]:
        """Return the source, tenant and equality of each need."""
        at, equality = _unpaired(self.need)
        return *_unpaired(self.scope[at]), equality

    def uncovered(self, others: Needs) -> I8:
        """Return the sources that `others` need for some event for which these do not."""
        source, tenant, equality = others.columns()
        return source[~self.covers(_paired(source, tenant), equality)]

    def covers(self, scope: I8, equality: I4 | I8) -> Bools:
        """Return which of some needs would add no event to these."""
        at = positions_in(self.scope, scope)
        return (positions_in(self.need, _paired(at, equality)) >= 0) | (
            positions_in(self.need, _paired(at, NONE)) >= 0
        )


def needs_of(
    catalogue: CatalogueReader,
    rows: I4,
    predicates: I4,
    source: I4,
    is_rewritten: Bools,
    known: Needs | None = None,
) -> Needs:
    """Return the needs of some rows for the ascending `predicates`, given the source of each, or -1.

    `is_rewritten` is by source. Other texts are searched so quickly that only their tenant is looked at.
    A clause prefers an equality that `known` covers: by default, one that another clause has no choice about.
    """
    found = [np.zeros((2, 0), np.int64)]
    for block in blocks_of(len(rows) if len(predicates) else 0):
        found.append(_needs_of_block(catalogue, rows[block], predicates, source, is_rewritten, known))
    return _distinct(*np.concatenate(found, axis=1))


def _distinct(scope: I8, equality: I4 | I8) -> Needs:
    distinct, at = np.unique(scope, return_inverse=True)
    is_open = np.bincount(at[equality == NONE], minlength=len(distinct)) > 0
    return Needs(distinct, np.unique(_paired(at, np.where(is_open[at], NONE, equality))))


def positions_in(ascending: I4 | I8, values: I4 | I8) -> I8:
    """Return where each value is in an array, or -1."""
    if not len(ascending):
        return np.full(len(values), -1)
    at = ascending.searchsorted(values)
    return np.where(ascending.take(at, mode="clip") == values, at, -1)


def _paired(high: I4 | I8, low: I4 | I8 | int) -> I8:
    return (high.astype(np.int64) << 32) + low + 1


def _unpaired(pairs: I8) -> tuple[I8, I8]:
    return pairs >> 32, (pairs & 0xFFFFFFFF) - 1


def _needs_of_block(
    catalogue: CatalogueReader,
    rows: I4,
    predicates: I4,
    sources: I4,
    is_rewritten: Bools,
    known: Needs | None,
) -> I8:
    """Return the scopes of some rows' needs and their equalities, with repeats."""
    columns = catalogue.columns
    owner, predicate, is_required = _literals_of(columns, rows)
    at = np.flatnonzero(columns.predicate_kind[predicate] >= PredicateKind.TEXT)
    bit = positions_in(predicates, predicate[at])
    bit[sources[bit] < 0] = -1
    uses = _paired(owner[at[bit >= 0]], sources[bit[bit >= 0]])
    clause, source = _unpaired(uses[np.diff(uses, prepend=-1) != 0])
    tenant = np.full(int(owner.max(initial=0)) + 1, NONE)

    at = np.flatnonzero(is_required & _is_equality(columns, predicate))
    owner, predicate = owner[at], predicate[at]
    attribute = columns.predicate_attribute[predicate]
    reserved = [
        one for one in np.unique(attribute).tolist() if catalogue.attribute_name(one) == TENANT_ATTRIBUTE
    ]
    is_tenant = attribute == (reserved[0] if reserved else NONE)
    is_key = is_tenant & (columns.predicate_kind[predicate] == PredicateKind.RANGE)
    tenant[owner[is_key]] = predicate[is_key]
    owner, predicate = owner[~is_tenant], predicate[~is_tenant]

    scope, equality = _paired(source, tenant[clause]), np.full(len(clause), NONE)
    first = owner.searchsorted(clause)
    count = (owner.searchsorted(clause, "right") - first) * is_rewritten[source]
    equality[count == 1] = predicate[first[count == 1]]
    known = known or _distinct(scope[count <= 1], equality[count <= 1])
    option, use = predicate[expand_slices(first, count)], np.arange(len(clause)).repeat(count)
    is_free = known.covers(scope[use], option)
    equality[use[is_free]] = option[is_free]
    if (is_left := (count > 0) & (equality == NONE)).any():
        order = np.lexsort((_shares(columns, source[use], option, predicate), use))
        equality[is_left] = option[order[(count.cumsum() - count)[is_left]]]
    return np.stack((scope, equality))


def _shares(columns: CatalogueColumns, source: I8, option: I4, equalities: I4) -> npt.NDArray[np.float64]:
    """Guess how many events would need a source if its clauses all chose the attribute of an option.

    That is the share of the attribute's equalities that occur beside the source. German stems occur beside
    every category, but beside only one language.
    """
    attribute_of = columns.predicate_attribute
    known = np.bincount(attribute_of[np.unique(equalities)])
    distinct, at = np.unique(_paired(source, option), return_inverse=True)
    source, predicate = _unpaired(distinct)
    attribute = attribute_of[predicate]
    _, pair, count = np.unique(_paired(source, attribute), return_inverse=True, return_counts=True)
    # Of equal shares, the attribute with more values is likelier to have others that no rule names.
    shares: npt.NDArray[np.float64] = (count[pair] + 0.01) / known[attribute]
    return shares[at]


def _literals_of(columns: CatalogueColumns, rows: I4) -> tuple[I8, I4, Bools]:
    """Return each literal's clause or program, its predicate, and whether that must hold for the whole to."""
    first, count, is_program = clause_ranges(columns, rows)
    start, size = literal_ranges(columns, expand_slices(first, count))
    code = columns.literal[expand_slices(start, size)]
    is_required, is_program = code & 1 == 0, is_program.repeat(count)
    for stop, length in zip(size.cumsum()[is_program].tolist(), size[is_program].tolist(), strict=True):
        is_required[stop - length : stop] &= _outside_or(code[stop - length : stop].tolist())
    at = np.flatnonzero(code >= 0)
    return np.arange(len(size)).repeat(size)[at], code[at] >> 1, is_required[at]


def _outside_or(program: list[int]) -> list[bool]:
    """Return for each item of a postfix program whether only ANDs enclose it."""
    found, pending = [], [True]
    for code in reversed(program):
        found.append(pending.pop())
        if code < 0:
            pending += [found[-1] and not code & 1] * (-code >> 1)
    return found[::-1]


def _is_equality(columns: CatalogueColumns, predicate: I4) -> Bools:
    kind = columns.predicate_kind[predicate]
    is_point: Bools = (kind == PredicateKind.RANGE) & (columns.predicate_flags[predicate] == HAS_LO | HAS_HI)
    is_point &= columns.predicate_lo_whole[predicate] == columns.predicate_hi_whole[predicate]
    is_point &= columns.predicate_lo_part[predicate] == columns.predicate_hi_part[predicate]
    is_list: Bools = (kind == PredicateKind.SET) & (
        columns.predicate_constant_count[predicate] <= MEMBERS_MAX
    )
    return is_point | is_list
