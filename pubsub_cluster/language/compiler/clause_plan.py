"""Works out the clauses of a rule once for all rules that have the same connectives.

A *formula* is a rule without its predicates, as a string. It lists the operands of an AND in prefix order::

    kind = 'bike' AND NOT (price > 5 OR sold = TRUE)        a!&|aa))

Formulas are strings because joining two and looking one up then take no Python code.
"""

from array import array
from collections.abc import Iterable, Iterator
from functools import cache, cached_property
from itertools import chain
from typing import Final

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import CONSTANTS, with_pseudo_predicates
from pubsub_cluster.language.compiler.canonical import Literal
from pubsub_cluster.language.compiler.normalise import Node, Predicates, joined
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema

ATOM: Final = "a"
"""A predicate that the rule spells out."""
DERIVED: Final = "d"
"""Any other predicate: a term of a search, a phrase in several fields, or one that a check implies."""
NOT, AND, OR, END = "!", "&", "|", ")"
CHECK, ARRAY = "o", "e"
"""Markers, not operands: the rule has a check, and a third pseudo-predicate names the array of its ANY."""
SYNTAX: Final = "?"
"""A marker, not an operand: a search of the rule has unusual syntax, so the linter must read its text."""

_AND_OF_TWO: Final = -4  # in `NormalForm.program`


class ClausePlan:
    """How the predicates of a form combine. A *position* is an index into these predicates.

    Attributes
    ----------
    clauses, program
        As in `NormalForm`.
    is_plain : bool
        One clause of distinct atoms without a negation.
    is_program : bool
    has_syntax : bool
        See `SYNTAX`.
    pseudo_predicate_at : int
        The position of the pseudo-predicate of a check's constants, or -1.
    required : list of list of int
        For each clause, the positions of the predicates that must hold.
    always_at : int
        A position that all clauses require, or -1.
    has_negation : bool
    codes, clause_sizes : bytes
        All literals, or the program, and how many each clause has; as int32, so that those of many rules
        join into an array. A program counts as one clause.
    """

    def __init__(self, form: NormalForm, formula: str) -> None:
        self._form, self._formula = form, formula
        self.clauses, self.program = form.clauses, form.program
        self.is_plain = formula == ATOM * len(form.predicates)
        self.is_program = form.clauses is None
        self.has_syntax = SYNTAX in formula
        self.has_negation = NOT in formula
        roles = [one.text_operator for one in form.predicates]
        self.pseudo_predicate_at = roles.index(CONSTANTS) if CHECK in formula else -1
        self.required = [[code >> 1 for code in clause if not code & 1] for clause in form.clauses or ()]
        first, *others = self.required or [[]]
        self.always_at = min(set(first).intersection(*others), default=-1)
        stored = (form.program,) if form.clauses is None else form.clauses
        self.codes = array("i", chain.from_iterable(stored)).tobytes()
        self.clause_sizes = array("i", map(len, stored)).tobytes()

    @cached_property
    def with_one_more(self) -> ClausePlan:
        """The clause plan after `with_required`."""
        return ClausePlan(with_required(self._form, _stand_in(0)), self._formula + DERIVED)


def clause_plan_of(limits: Limits, formula: str, positions: tuple[int, ...] = ()) -> ClausePlan | None:
    """Return a formula's clause plan; None if it has no predicate, or if some are folded away.

    If predicates repeat, `positions` numbers them from left to right: (0, 1, 0) for ``a AND (b OR a)``.
    """
    positions = positions or tuple(range(formula.count(ATOM) + formula.count(DERIVED)))
    count = len(set(positions))
    form = normalise_formula(formula, map(_stand_in, positions), EMPTY_SCHEMA, limits)
    if not count or len(form.predicates) < count:
        return None
    if CHECK in formula:
        form = with_pseudo_predicates(form, b"", (), ("array", "0") if ARRAY in formula else ())
    return ClausePlan(form, formula)


def normalise_formula(
    formula: str, predicates: Iterable[Predicate], schema: Schema, limits: Limits
) -> NormalForm:
    """Do what `normalise` does, for a formula and its predicates from left to right; add no check."""
    found = Predicates(schema, limits)
    operands = _operands(iter(formula), iter(predicates), found, False)
    return found.normal_form(joined(True, operands))


def with_required(form: NormalForm, predicate: Predicate) -> NormalForm:
    """Return a form that also requires a predicate which it does not have yet."""
    literal, predicates = 2 * len(form.predicates), (*form.predicates, predicate)
    if form.clauses is None:
        return NormalForm(predicates, None, (*form.program, literal, _AND_OF_TWO))
    return NormalForm(predicates, tuple([(*clause, literal) for clause in form.clauses]))


def _operands(
    signs: Iterator[str], predicates: Iterator[Predicate], found: Predicates, is_negated: bool
) -> list[Node]:
    """Read the operands of a connective, up to its end."""
    nodes: list[Node] = []
    negates_next = is_negated
    for sign in signs:
        if sign == END:
            break
        if sign in (ATOM, DERIVED):
            nodes.append(found.code(Literal(next(predicates)), negates_next))
        elif sign in (AND, OR):
            operands = _operands(signs, predicates, found, negates_next)
            nodes.append(joined((sign == AND) is not negates_next, operands))
        negates_next = not negates_next if sign == NOT else is_negated
    return nodes


@cache
def _stand_in(position: int) -> Predicate:
    return Predicate(PredicateKind.EXISTS, str(position))
