"""Chooses what to compute for every event, so that rules with checks can be filed under the result.

The index knows only a necessary condition of a check, which may be weak:

- Ten thousand rules ``(price - open) / open > c`` all need just two attributes to exist. Their *term* is
  computed once, and each rule gets the predicate ``term > c`` on it. Rules ``price > c * open`` get
  such a predicate on the `Ratio` of their attributes.
- Ten thousand owners have ``ANY lines (state = "late" AND days > 3)``. That *shared part* is evaluated once,
  and each rule gets the predicate that it holds.

Either is chosen only if, on average, several candidates of each event would otherwise evaluate it. The new
predicates are further necessary conditions; candidates are still confirmed by their checks.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator
from functools import cached_property
from typing import NamedTuple, assert_never

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.language.checks.parts import (
    Ratio,
    indexed_threshold_of,
    parts_of,
    without_outer_negations,
)
from pubsub_cluster.language.checks.storage import check_of, expression_of_shape, shape_and_constants
from pubsub_cluster.language.expression import (
    And,
    Atom,
    Comparison,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Quantified,
    Spatial,
    paths_of,
)
from pubsub_cluster.language.values import number_keys_float64
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.codec import decode_constant, event_attributes
from pubsub_cluster.shm.catalogue.rows import check_pseudo_predicates
from pubsub_cluster.tuner.model.build_input import BuildInput
from pubsub_cluster.tuner.model.candidates import row_chances
from pubsub_cluster.tuner.model.computed_attributes import ComputedAttributes, Item
from pubsub_cluster.tuner.model.source import Source, gather, with_added

CANDIDATES_MIN = 2.0
"""Per event: from this many, computing one thing first is cheaper than confirming them."""
TOTAL_CANDIDATES_MIN = 16.0
"""The same for all together. It pays for reading the events once more."""
SHAPES_MAX = 512
ALTERNATIVES_MAX = 8
"""A clause is copied for each alternative of its check, as in ``a / b > 2 OR a / b < 0.5``."""
RATIO_SLACK, RATIO_SLACK_MIN = 1e-8, 1e-30
"""A bound on a `Ratio` is wider than its factor by this share and this amount, because the product rounds
differently. The share is above the kernel's `NEAR_RATIO`, so that an event on a threshold stays decided. The
amount covers a product that underflows; the kernel leaves divisors below 1e-290 undecided."""

_NONE = -1
Bools = npt.NDArray[np.bool_]


class _Alternative(NamedTuple):
    """One way for a check to hold: the attributes that the clause then names, and the parts that hold."""

    names: frozenset[str] = frozenset()
    parts: tuple[int, ...] = ()


def choose_computed(
    catalogue: CatalogueReader, work: BuildInput, computed: ComputedAttributes, tenants: I8 | None
) -> Source:
    """Choose the attributes of `computed`; return the source with the predicates on them.

    `tenants` is from `row_tenants`.
    """
    source = work.source
    if source.is_left_out is None:
        return source
    shapes = _likeliest_shapes(catalogue, source, row_chances(work))
    candidates: defaultdict[Hashable, float] = defaultdict(float)
    rows: Counter[Hashable] = Counter()
    items: dict[Hashable, Item] = {}
    users: dict[Hashable, set[int]] = {}
    for shape in shapes:
        for part, groups in enumerate(shape.groups):
            for key, at in groups.items():
                candidates[key] += shape.chance[at].sum()
                rows[key] += len(at)
                if tenants is not None:
                    users.setdefault(key, set()).update(tenants[shape.rows[at]].tolist())
                items.setdefault(key, Item(int(source.row_catalogue[shape.rows[at[0]]]), part, None))
    chosen = [key for key in items if candidates[key] >= CANDIDATES_MIN and rows[key] > 1]
    if not chosen or sum(candidates[key] for key in chosen) < TOTAL_CANDIDATES_MIN:
        return source
    for key in chosen if users else ():
        items[key] = items[key]._replace(is_of_one_tenant=len(users[key]) == 1)
    computed.choose({key: _with_term(catalogue, items[key]) for key in chosen})
    return _with_predicates(catalogue, source, shapes, computed, set(chosen))


def _likeliest_shapes(catalogue: CatalogueReader, source: Source, chance: F8) -> list[_Shape]:
    shape, constants = check_pseudo_predicates(catalogue.columns, source.row_catalogue)
    rows = np.flatnonzero(shape >= 0)
    if chance[rows].sum() < TOTAL_CANDIDATES_MIN:
        return []
    by_shape = sorted(_groups(shape[rows]), key=lambda at: -chance[rows[at]].sum())[:SHAPES_MAX]
    owners = [rows[at] for at in by_shape]
    return [_Shape(catalogue, int(shape[mine[0]]), mine, constants[mine], chance[mine]) for mine in owners]


def _groups(values: np.ndarray) -> list[I8]:
    """Return the positions of each distinct value."""
    order = np.argsort(values, kind="stable")
    ordered = values[order]
    return np.split(order, np.flatnonzero(ordered[1:] != ordered[:-1]) + 1) if len(values) else []


def _with_term(catalogue: CatalogueReader, item: Item) -> Item:
    check = check_of(catalogue.normal_form(item.row))
    assert check is not None
    threshold = indexed_threshold_of(parts_of(check)[item.part])
    return item if threshold is None else item._replace(term=threshold[0])


def _widened(operator: Operator, whole: I8, part: F8) -> tuple[I8, F8]:
    """Return the number keys of the bounds on a `Ratio`, given those of the factors."""
    factor = np.where(np.abs(part) >= 1, part, whole + part)
    outward = 1 if operator in (Operator.LT, Operator.LE) else -1
    with np.errstate(over="ignore"):
        bound = factor * (1 + outward * np.sign(factor) * RATIO_SLACK) + outward * RATIO_SLACK_MIN
    return number_keys_float64(bound)


class _Shape:
    """The layout rows whose checks differ only in their constants."""

    def __init__(
        self, catalogue: CatalogueReader, shape: int, rows: I8, pseudo_predicates: I4, chance: F8
    ) -> None:
        self.rows, self.chance, self._columns = rows, chance, catalogue.columns
        self._first_constant = catalogue.columns.predicate_constant_start[pseudo_predicates]
        # Each constant is its own index.
        self.check = without_outer_negations(
            expression_of_shape(catalogue.predicate(shape), itertools.count().__next__)
        )
        self.parts = parts_of(self.check)

    @cached_property
    def groups(self) -> list[dict[Hashable, I8]]:
        """For each part: the positions in `rows` by what they would have computed."""
        return [dict(self._groups_of(part)) for part in self.parts]

    def literals(self, number: int, computed: ComputedAttributes, chosen: set[Hashable]) -> I4:
        """Return for each row the literal that follows from a part, or `_NONE`."""
        found, threshold = np.full(len(self.rows), _NONE, np.int32), indexed_threshold_of(self.parts[number])
        for key, at in self.groups[number].items():
            if key in chosen and threshold is None:
                found[at] = computed.shared_literal(key)
            elif key in chosen and threshold is not None:
                bound = self._first_constant[at] + int(threshold[2])
                keys = self._columns.constant_whole[bound], self._columns.constant_part[bound]
                if isinstance(threshold[0], Ratio):
                    keys = _widened(threshold[1], *keys)
                found[at] = computed.threshold_literals(key, threshold[1], *keys)
        return found

    def _groups_of(self, part: Expression) -> Iterator[tuple[Hashable, I8]]:
        threshold = indexed_threshold_of(part)
        shape, offsets = shape_and_constants(part if threshold is None else threshold[0])
        firsts, at = np.unique(self._first_constant, return_inverse=True)
        numbers: dict[Hashable, int] = {}
        keys = (self._constants(first, offsets) for first in firsts.tolist())
        group = np.array([numbers.setdefault(key, len(numbers)) for key in keys])[at]
        is_ratio = threshold is not None and isinstance(threshold[0], Ratio)
        for key, positions in zip(numbers, _groups(group), strict=True):
            yield (threshold is None, is_ratio, shape, key), positions

    def _constants(self, first: int, offsets: list[int]) -> Hashable:
        return tuple([decode_constant(self._columns, first + offset) for offset in offsets])


def _with_predicates(
    catalogue: CatalogueReader,
    source: Source,
    shapes: list[_Shape],
    computed: ComputedAttributes,
    chosen: set[Hashable],
) -> Source:
    """Give every clause and program the literals that follow from its row's check."""
    clause_row = source.rows_of(slice(None))
    copies: list[tuple[I8, I4]] = []
    programs: dict[int, list[list[int]]] = {}
    for shape in shapes:
        if all(chosen.isdisjoint(groups) for groups in shape.groups):
            continue
        literals = np.stack(
            [shape.literals(part, computed, chosen) for part in range(len(shape.parts))], axis=1
        )
        alternatives = _alternatives(shape.check, itertools.count(), True)
        clauses = np.flatnonzero(np.isin(clause_row, shape.rows))
        mine = literals[shape.rows.searchsorted(clause_row[clauses])]
        copies += _copies(catalogue, source, clauses, mine, alternatives)
        for program in np.flatnonzero(np.isin(source.program_row, shape.rows)).tolist():
            own = literals[shape.rows.searchsorted(source.program_row[program])]
            options = [
                [each for each in own[list(one.parts)].tolist() if each != _NONE] for one in alternatives
            ]
            if options and all(options):
                programs[program] = options
    return with_added(source, copies, programs)


def _copies(
    catalogue: CatalogueReader, source: Source, clauses: I8, literals: I4, alternatives: list[_Alternative]
) -> list[tuple[I8, I4]]:
    """Return, for each alternative, the clauses that may have come from it and their literals for it."""
    found = gather(source, clauses)
    attribute = event_attributes(catalogue.columns, found.literal >> 1)
    number = {catalogue.attribute_name(each): each for each in np.unique(attribute[attribute >= 0]).tolist()}
    options: list[tuple[Bools, I4]] = []
    is_unchanged = np.zeros(len(clauses), bool)
    for names, parts in alternatives:
        is_possible = np.ones(len(clauses), bool)
        for name in names:
            is_possible &= (
                np.bincount(found.owner[attribute == number.get(name, -2)], minlength=len(clauses)) > 0
            )
        options.append((is_possible, literals[:, list(parts)]))
        is_unchanged |= is_possible & (options[-1][1] == _NONE).all(axis=1)
    return [(clauses[mask & ~is_unchanged], added[mask & ~is_unchanged]) for mask, added in options]


def _alternatives(node: Expression, numbers: Iterator[int], knows_atoms: bool) -> list[_Alternative]:
    """Return alternatives of which one applies whenever the node holds; `numbers` counts its parts.

    ``x = 1 OR a / b > 2`` has the clauses ``x = 1`` and ``a EXISTS AND b EXISTS``. The second does not name
    x, so it is there for the threshold alone, and can be given it. That reasoning needs `knows_atoms`: each
    operand of the enclosing ORs has left literals in its clauses. Otherwise the OR may have left none at all.
    """
    if isinstance(node, Or):
        knows_atoms = knows_atoms and _leaves_literals(node)
        found = [one for child in node.children for one in _alternatives(child, numbers, knows_atoms)]
        return found if len(found) <= ALTERNATIVES_MAX else [_Alternative()]
    if isinstance(node, And):
        found = [_Alternative()]
        for child in node.children:
            more = _alternatives(child, numbers, knows_atoms)
            if len(found) * len(more) <= ALTERNATIVES_MAX:
                found = [_Alternative(a.names | b.names, a.parts + b.parts) for a in found for b in more]
        return found
    if isinstance(node, Atom):
        is_known = knows_atoms and node.attribute is not None
        return [_Alternative(frozenset({str(node.attribute)})) if is_known else _Alternative()]
    if isinstance(node, Not) and isinstance(node.child, Atom):
        return [_Alternative()]
    return [_Alternative(parts=(next(numbers),))]


def _leaves_literals(node: Expression) -> bool:
    """Return whether every clause of the node's necessary condition is sure to have a positive literal."""
    if isinstance(node, And | Or):
        return (any if isinstance(node, And) else all)(map(_leaves_literals, node.children))
    if isinstance(node, Quantified):
        return not node.every and _leaves_literals(node.condition)
    if isinstance(node, Comparison):
        return bool(paths_of(node))
    if isinstance(node, Atom | Spatial):
        return True
    if isinstance(node, Not | Is):
        return False
    assert_never(node)
