"""Arranges many numbered forms as NumPy columns.

In a bulk load, the linter and the catalogue can then process all rules with array operations, and need not
run Python code for each rule. A few forms are faster one by one (`FORMS_MIN`).
"""

from array import array
from collections.abc import Iterable, Sequence
from itertools import chain
from operator import attrgetter

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.language.compiler.vocabulary import NumberedForm

FORMS_MIN = 32
"""Fewer forms are faster one by one."""

_numbers_of, _clause_plan_of = attrgetter("numbers"), attrgetter("clause_plan")


def taken(values: array[int], positions: I4 | I8) -> I4:
    """Return a copy of some values. A view that outlived the call would keep the array from growing."""
    return np.frombuffer(values, np.int32).take(positions)


class FormColumns:
    """Forms of one vocabulary.

    Attributes
    ----------
    numbers : int64[]
        Those of all forms, one form after the other.
    sizes, starts : int64[forms]
        How many numbers each form has, and where they begin.
    """

    def __init__(self, forms: Sequence[NumberedForm]) -> None:
        numbers = list(map(_numbers_of, forms))
        self.numbers, self.sizes = _column(chain.from_iterable(numbers)), _column(map(len, numbers))
        self.starts: I8 = self.sizes.cumsum() - self.sizes
        self._clause_plans = list(map(_clause_plan_of, forms))

    def field(self, name: str) -> I8:
        """Return a number or a flag of each form's clause plan."""
        return _column(map(attrgetter(name), self._clause_plans))

    def clauses(self, positive: I4, pseudo_predicates: Sequence[int]) -> tuple[I8, I4 | I8, I4 | I8]:
        """Return the clauses of each form, the literals of each clause, and the literals.

        `positive` has the literal of each of `numbers`, and `pseudo_predicates` that of each form's
        pseudo-predicate, if any.
        """
        if all(map(attrgetter("is_plain"), self._clause_plans)):
            return np.ones_like(self.sizes), self.sizes, positive
        starts = self.starts
        if pseudo_predicates:
            pseudo_predicate_at = self.field("pseudo_predicate_at")
            has_pseudo_predicate = pseudo_predicate_at >= 0
            positive = np.insert(
                positive, (starts + pseudo_predicate_at)[has_pseudo_predicate], pseudo_predicates
            )
            starts = starts + has_pseudo_predicate.cumsum() - has_pseudo_predicate
        (code_counts, codes), (clause_counts, sizes) = self._joined("codes"), self._joined("clause_sizes")
        literals = positive[starts.repeat(code_counts) + (codes.clip(0) >> 1)] + (codes & 1)
        return clause_counts, sizes, np.where(codes < 0, codes, literals)

    def _joined(self, name: str) -> tuple[I8, I4]:
        pieces = list(map(attrgetter(name), self._clause_plans))
        return _column(map(len, pieces)) // 4, np.frombuffer(b"".join(pieces), np.int32)


def _column(values: Iterable[int]) -> I8:
    return np.fromiter(values, np.int64)
