"""Converts an expression to its normal form: DNF clauses or a Boolean program over canonical predicates.

De Morgan's laws push negations down to the predicates. They are exact because the logic is two-valued: a
predicate on a missing attribute is false, and its negation true. For the same reason, a negated predicate is
never rewritten to the opposite operator.

Simplification folds constants, flattens nested connectives, removes duplicates and resolves complementary
literals. Ranges on one attribute are intersected only if it is declared unique; otherwise a different value
could satisfy each.

The size of the DNF is computed before expansion. Beyond the limit the expression becomes a postfix program,
which avoids exponential growth.

One phrase in several attributes, as in ``title CONTAINS WORDS "x" OR text CONTAINS WORDS "x"``, is one
predicate. Otherwise each word of a search would multiply the clauses by the number of fields.

With computed predicates, the clauses are a necessary condition and carry a check (`language.checks`).
"""

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from itertools import chain, groupby, pairwise
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias, cast

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MIN, Limits, check_depth
from pubsub_cluster.language.checks.storage import with_check
from pubsub_cluster.language.compiler.canonical import Compound, Literal, canonical_literal, intersection
from pubsub_cluster.language.compiler.split import (
    ADDED_LEVELS,
    check_for,
    expansion_limits,
    necessary_condition,
)
from pubsub_cluster.language.expression import (
    WORD_OPERATORS,
    And,
    Atom,
    Computed,
    Expression,
    Not,
    Or,
    Reading,
)
from pubsub_cluster.language.geometry import shared_box
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema

EXPANSIONS_MAX, KEPT_PREDICATES_MAX = 512, 24
"""Expansions to DNF that are cached, and the predicates in one."""


class _Group(NamedTuple):
    """A connective over two or more different operands, none of them a constant or of the same connective."""

    is_and: bool
    operands: tuple[Node, ...]


# Literals are ints >= 0, as in `NormalForm`; true and false are negative.
Node: TypeAlias = "int | _Group"
TRUE_NODE: Final = -1
FALSE_NODE: Final = -2

phrase_test_of: Final = attrgetter("constants", "text_operator", "ignore_case", "ignore_accents", "stemmed")

SEARCH_LEVELS_MAX = 128
"""More than any search has, with all that its spellings add."""

type _Clauses = tuple[tuple[int, ...], ...]


def normalise(
    expression: Expression, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS
) -> NormalForm:
    """Return the normal form of a well-formed expression.

    Parameters
    ----------
    expression : Expression
        As the forms give it; `pubsub_cluster.language.syntax.wellformed.check_tree` checks one made by hand.
    schema : Schema
    limits : Limits
        `clauses_max` and `nesting_depth_max` apply.

    Returns
    -------
    NormalForm
        Equivalent to the expression on every event that the schema accepts.

    Raises
    ------
    DomainError
        A constant or an operator does not suit an attribute's declared domain.
    ExpressionError
        A pattern does not compile, a network does not parse, a boolean is compared by order.
    LimitError
        Nested too deep.
    """
    predicates = Predicates(schema, limits, expression)
    form = predicates.normal_form(predicates.node(expression, False, 0))
    return form if predicates.check is None or form.clauses == () else with_check(form, predicates.check)


def normalise_literals(
    tree: Expression, literals: Sequence[Literal | None], schema: Schema, limits: Limits
) -> NormalForm:
    """Do what `normalise` does, for connectives over atoms whose values are indices into `literals`.

    The caller has checked the depth of the expression that the tree stands for.
    """
    predicates = Predicates(schema, limits)
    predicates.literal_of = lambda atom: literals[cast(int, atom.value)]
    return predicates.normal_form(predicates.node(tree, False, INT64_MIN))


def never(form: NormalForm) -> bool:
    """Whether no event of the schema can match: each clause was folded away, or excludes its own phrase."""
    if form.clauses is None:
        return False
    for clause in form.clauses:  # noqa: SIM110 (a generator would cost more than most tests)
        if not _excludes_own_phrase(form.predicates, clause):
            return False
    return True


def _excludes_own_phrase(predicates: Sequence[Predicate], clause: Sequence[int]) -> bool:
    """Return whether a clause forbids a phrase in all the attributes in which it looks for it."""
    negated = [
        one for code in clause if code & 1 and (one := predicates[code >> 1]).text_operator in WORD_OPERATORS
    ]
    if not negated:
        return False
    phrases = {one.constants for one in negated}
    wanted = [one for code in clause if not code & 1 and (one := predicates[code >> 1]).constants in phrases]
    if not wanted:
        return False
    excluded = {each for one in negated for each in one.by_attribute()}
    return any(excluded.issuperset(one.by_attribute()) for one in wanted)


class Predicates:
    """The distinct predicates of one expression, and the walk that finds them.

    The walk replaces a computed predicate by its necessary condition. At the first, it makes the `check` of
    `root`.
    """

    __slots__ = ("check", "found", "limits", "literal_of", "root", "schema")

    def __init__(self, schema: Schema, limits: Limits, root: Expression | None = None) -> None:
        self.root = root
        self.literal_of: Callable[[Atom], Literal | None] = lambda atom: canonical_literal(atom, schema)
        self.check: Expression | None = None
        self.schema = schema
        self.limits = limits
        self.found: dict[Predicate, int] = {}

    def node(self, expression: Expression, negated: bool, depth: int) -> Node:
        """Return an expression, or its negation, folded, with negations at the predicates only."""
        if type(expression) is Atom:
            try:
                return self.code(self.literal_of(expression), negated)
            except Compound as compound:
                return self.node(compound.expression, negated, -ADDED_LEVELS)
        if type(expression) is And or type(expression) is Or:
            if expression.typed is not None:  # its levels were checked as typed
                depth = -SEARCH_LEVELS_MAX
            check_depth(depth + 1, self.limits)
            if type(expression) is Or:
                children = self.alternatives(expression.children, negated, depth + 1)
            else:
                children = [self.node(child, negated, depth + 1) for child in expression.children]
            return (
                children[0]
                if len(children) == 1
                else joined((type(expression) is And) is not negated, children)
            )
        if type(expression) is Not:
            check_depth(depth + 1, self.limits)
            return self.node(expression.child, not negated, depth + 1)
        if not isinstance(expression, Computed):
            raise ExpressionError("an expression is made of And, Or, Not and Atom", seen=expression)
        if self.check is None:
            assert self.root is not None
            self.check = check_for(self.root, self.schema)
            self.limits = expansion_limits(self.root, self.limits)
        necessary = necessary_condition(expression, self.schema, negated, shared_box)
        return self.node(necessary, False, -ADDED_LEVELS)

    def code(self, literal: Literal | None, negated: bool) -> int:
        """Return the node of a literal, or of its negation."""
        if literal is None:
            return TRUE_NODE if negated else FALSE_NODE
        return 2 * self.found.setdefault(literal[0], len(self.found)) + (literal[1] is not negated)

    def alternatives(self, children: Sequence[Expression], negated: bool, depth: int) -> list[Node]:
        """Return the nodes of an OR's operands; neighbours that look for the same phrase become one."""
        nodes: list[Node] = []
        phrases: list[Predicate] = []
        for child in children:
            try:
                literal = self.literal_of(child) if type(child) is Atom else None
                is_simple = type(child) is Atom
            except Compound:
                literal, is_simple = None, False
            if (
                literal is not None
                and literal[0].text_operator in WORD_OPERATORS
                and literal[0].attribute is not None
            ):
                phrases.append(literal[0])
                continue
            if phrases:
                nodes += self.phrase_codes(phrases, negated)
                phrases = []
            nodes.append(self.code(literal, negated) if is_simple else self.node(child, negated, depth))
        return nodes + self.phrase_codes(phrases, negated) if phrases else nodes

    def phrase_codes(self, phrases: list[Predicate], negated: bool) -> list[Node]:
        """Return a node for each run of predicates that differ only in their attributes."""
        return [
            self.code(Literal(in_any_of(list(run))), negated) for _, run in groupby(phrases, phrase_test_of)
        ]

    def normal_form(self, root: Node) -> NormalForm:
        """Return the normal form of an expression whose walk gave `root`."""
        if isinstance(root, int) or (root.is_and and all(type(operand) is int for operand in root.operands)):
            clauses = _clauses(root)
        else:
            expand = _kept_expansion if len(self.found) <= KEPT_PREDICATES_MAX else _expansion
            expanded = expand(root, self.limits.clauses_max, self.limits.nodes_per_subscription_max)
            if expanded is None:
                return _compact(self.found, None, tuple(_postfix(root)))
            clauses = expanded
        if self.schema.has_unique:
            clauses = self.narrowed(clauses)
        return _compact(self.found, clauses, ())

    def narrowed(self, clauses: _Clauses) -> _Clauses:
        """Intersect, clause by clause, the ranges of unique attributes; drop clauses that become empty."""
        by_id = list(self.found)
        kept: dict[tuple[int, ...], None] = {}
        for clause in clauses:
            ranges: dict[str, Predicate] = {}
            literals: set[int] = set()
            for literal in clause:
                predicate = by_id[literal >> 1]
                if literal & 1 or predicate.kind is not PredicateKind.RANGE or not self.is_unique(predicate):
                    literals.add(literal)
                    continue
                name = str(predicate.attribute)
                narrower = intersection(ranges[name], predicate) if name in ranges else predicate
                if narrower is None:
                    break
                ranges[name] = narrower
            else:
                literals.update(2 * self.found.setdefault(one, len(self.found)) for one in ranges.values())
                narrow = tuple(sorted(literals))
                if not _is_contradiction(narrow):
                    kept[narrow] = None
        return tuple(kept)

    def is_unique(self, predicate: Predicate) -> bool:
        """Whether an event has at most one value for the predicate's attribute."""
        declared = self.schema.get(predicate.attribute) if predicate.attribute is not None else None
        return declared is not None and declared.unique and predicate.reading is Reading.PLAIN


def joined(is_and: bool, children: Iterable[Node]) -> Node:
    """Return a connective over `children`, folded."""
    neutral, absorbing = (TRUE_NODE, FALSE_NODE) if is_and else (FALSE_NODE, TRUE_NODE)
    operands: dict[Node, None] = {}
    for child in children:
        if type(child) is _Group:
            for operand in child.operands if child.is_and is is_and else (child,):
                operands[operand] = None
        elif child == absorbing:
            return absorbing
        elif child != neutral:
            operands[child] = None
    for operand in operands:
        if type(operand) is int and operand ^ 1 in operands:
            return absorbing
    if len(operands) >= 2:
        return _Group(is_and, tuple(operands))
    return next(iter(operands), neutral)


def in_any_of(phrases: Sequence[Predicate]) -> Predicate:
    """Return the disjunction of predicates that look for one phrase in named attributes."""
    first, *others = sorted({str(name) for one in phrases for name in (one.attribute, *one.also_in)})
    return phrases[0]._replace(attribute=first, also_in=tuple(others))


def _expansion(root: Node, clauses_max: int, literals_max: int) -> _Clauses | None:
    """Return the distinct, satisfiable clauses; None if the DNF would exceed a limit."""
    clause_count, literal_count = _product_size(root, clauses_max)
    if clause_count > clauses_max or literal_count > literals_max:
        return None
    return tuple(dict.fromkeys(clause for clause in _clauses(root) if not _is_contradiction(clause)))


# Predicates are numbered in order of use, so rules with the same connectives have the same root.
_kept_expansion = lru_cache(EXPANSIONS_MAX)(_expansion)


def _product_size(node: Node, clauses_max: int) -> tuple[int, int]:
    """Return the DNF's clause and literal counts, exact up to `clauses_max` clauses."""
    if isinstance(node, int):
        return 1, 1
    clause_count, literal_count = (1, 0) if node.is_and else (0, 0)
    for operand in node.operands:
        clauses, literals = _product_size(operand, clauses_max)
        if node.is_and:
            literal_count = literal_count * clauses + literals * clause_count
            clause_count *= clauses
        else:
            literal_count += literals
            clause_count += clauses
        if clause_count > clauses_max:
            break
    return clause_count, literal_count


def _clauses(node: Node) -> _Clauses:
    """Expand to DNF; the result may contain duplicate and contradictory clauses."""
    if isinstance(node, int):
        return () if node == FALSE_NODE else ((),) if node == TRUE_NODE else ((node,),)
    if not node.is_and:
        return tuple(clause for operand in node.operands for clause in _clauses(operand))
    common = {operand for operand in node.operands if isinstance(operand, int)}
    product = [common]
    for operand in node.operands:
        if not isinstance(operand, int):
            choices = _clauses(operand)
            product = [left.union(right) for left in product for right in choices]
    return tuple(tuple(sorted(clause)) for clause in product)


def _is_contradiction(clause: tuple[int, ...]) -> bool:
    # Sorted, so a predicate and its negation are neighbours.
    return any(left ^ 1 == right for left, right in pairwise(clause))


def _postfix(node: Node) -> list[int]:
    if isinstance(node, int):
        return [node]
    code = [step for operand in node.operands for step in _postfix(operand)]
    code.append(-2 * len(node.operands) - (0 if node.is_and else 1))
    return code


def _compact(found: dict[Predicate, int], clauses: _Clauses | None, program: tuple[int, ...]) -> NormalForm:
    """Number the predicates that are still in use, in order of first use in the expression."""
    used = {literal >> 1 for literal in set(chain.from_iterable(clauses or ()))}
    used.update(step >> 1 for step in program if step >= 0)
    if len(used) == len(found):
        return NormalForm(tuple(found), clauses, program)
    number = {old: new for new, old in enumerate(sorted(used))}
    predicates = tuple(predicate for predicate, old in found.items() if old in used)

    def renumbered(literal: int) -> int:
        return 2 * number[literal >> 1] + (literal & 1)

    if clauses is not None:
        clauses = tuple(tuple([renumbered(literal) for literal in clause]) for clause in clauses)
    program = tuple(step if step < 0 else renumbered(step) for step in program)
    return NormalForm(predicates, clauses, program)
