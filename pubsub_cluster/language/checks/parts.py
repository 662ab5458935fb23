"""The *parts* of a check: its computed predicates, outside any ``ANY`` or ``ALL``.

``a / b > 2 AND NOT ANY lines (qty = 0)`` has two. A layout may compute a part, or the term of one, for every
event, and index the result (`tuner.model.computed`). It stores the part's number, so keep their order.
"""

from collections.abc import Iterator

from pubsub_cluster.language.expression import (
    ORDERS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Expression,
    Not,
    Operator,
    Or,
    Reference,
    Term,
    references,
)
from pubsub_cluster.language.readings import with_numbers_read

_MIRRORED = {
    Operator.EQ: Operator.EQ,
    Operator.LT: Operator.GT,
    Operator.LE: Operator.GE,
    Operator.GT: Operator.LT,
    Operator.GE: Operator.LE,
}


class Ratio(Arithmetic):
    """The term ``a / b`` by which ``a <= f * b`` is indexed.

    It tells nothing if b is not positive, or a is infinite or has several values. Such an event is given both
    infinities as values, which pass every bound, so that the checks alone decide.
    """


def without_outer_negations(node: Expression, negated: bool = False) -> Expression:
    """Return an equivalent check in which `Not` has only predicates as operands."""
    if isinstance(node, Not):
        return without_outer_negations(node.child, not negated)
    if isinstance(node, And | Or):
        connective = And if isinstance(node, And) is not negated else Or
        return connective(tuple([without_outer_negations(child, negated) for child in node.children]))
    return Not(node) if negated else node


def parts_of(check: Expression) -> list[Expression]:
    """Return the parts of a check from left to right, each with its negation if it has one."""
    return list(_parts(without_outer_negations(check)))


def _parts(node: Expression) -> Iterator[Expression]:
    if isinstance(node, And | Or):
        for child in node.children:
            yield from _parts(child)
    elif not isinstance(node.child if isinstance(node, Not) else node, Atom):
        yield node


def threshold_of(part: Expression) -> tuple[Term, Operator, int | float] | None:
    """Return a part as (term, operator, constant) if it compares a computed number with a constant."""
    if not isinstance(part, Comparison) or part.operator not in _MIRRORED:
        return None
    part = with_numbers_read(part)
    term, operator, bound = part.left, part.operator, part.right
    if isinstance(term, int | float):
        term, operator, bound = bound, _MIRRORED[operator], term
    is_number = isinstance(term, Arithmetic) or (isinstance(term, Reference) and term.as_number)
    if is_number and isinstance(bound, int | float) and any(references(term)):
        return term, operator, bound
    return None


def indexed_threshold_of(part: Expression) -> tuple[Term, Operator, int | float] | None:
    """As `threshold_of`, but an order of an attribute and a multiple of one is a threshold on a `Ratio`."""
    if isinstance(part, Comparison) and part.operator in ORDERS:
        read = with_numbers_read(part)
        sides = (read.left, read.operator, read.right), (read.right, _MIRRORED[read.operator], read.left)
        for one, operator, product in sides:
            if isinstance(one, Reference) and isinstance(product, Arithmetic) and product.operator == "*":
                for factor, other in (product.left, product.right), (product.right, product.left):
                    if isinstance(factor, int | float) and isinstance(other, Reference):
                        return Ratio("/", one, other), operator, factor
    return threshold_of(part)
