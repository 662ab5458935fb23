"""Numbers predicates, so that the linter and the catalogue handle each distinct predicate only once.

The rules of a bulk load share most of their predicates. A `NumberedForm` refers to them by number, so later
steps can look up their earlier results in an array. A vocabulary has limited room; when it is full, a new
vocabulary is begun.
"""

from array import array
from typing import Final, TypeAlias

import msgspec

from pubsub_cluster.language.compiler.clause_plan import ClausePlan
from pubsub_cluster.language.predicate import NormalForm, Predicate

PREDICATES_MAX = 65_536
UNNUMBERED: Final = -1


class Vocabulary:
    """Predicates by number, in order of their first use.

    Attributes
    ----------
    predicates : list of Predicate
        Distinct.
    room : int
        How many more predicates fit before a new vocabulary is begun. A large one counts as several.
    """

    __slots__ = ("_literals", "_numberer", "_numbers", "predicates", "room")

    def __init__(self) -> None:
        self.predicates: list[Predicate] = []
        self.room = PREDICATES_MAX
        self._numbers: dict[Predicate, int] = {}
        self._literals = array("i")
        self._numberer: object = None

    def add(self, predicate: Predicate) -> int:
        """Return the number of a predicate, which may be new."""
        count = len(self.predicates)
        number = self._numbers.setdefault(predicate, count)
        if number == count:
            self.predicates.append(predicate)
            self.room -= 1
        return number

    def literals(self, numberer: object) -> array[int]:
        """Return the number that `numberer` assigned to each predicate, or `UNNUMBERED`.

        The caller fills in the array. It is cached for the most recent `numberer` only.
        """
        if numberer is not self._numberer:
            self._literals, self._numberer = array("i"), numberer
        missing = len(self.predicates) - len(self._literals)
        if missing:
            self._literals += array("i", [UNNUMBERED]) * missing
        return self._literals

    def forget_literals(self) -> None:
        """Invalidate the cached numbers after a rollback."""
        self._numberer = None


class NumberedForm(msgspec.Struct, frozen=True, gc=False):
    """A normal form whose predicates are numbers of a vocabulary.

    Attributes
    ----------
    vocabulary : Vocabulary
    numbers : list of int
        The numbers of all predicates except `pseudo_predicate`: distinct, in order of first use, and never
        empty.
    clause_plan : Clause plan
    pseudo_predicate : Predicate or None
        Has the constants of its check. These hardly repeat, and would only fill the vocabulary.
    stored_pseudo_predicate : tuple or None
        A catalogue's numbering and the pseudo-predicate's literal in it, if that was stored ahead of the row.
    """

    vocabulary: Vocabulary
    numbers: list[int]
    clause_plan: ClausePlan
    pseudo_predicate: Predicate | None = None
    stored_pseudo_predicate: tuple[object, int] | None = None

    def normal_form(self) -> NormalForm:
        """Return the equivalent `NormalForm`."""
        predicates = list(map(self.vocabulary.predicates.__getitem__, self.numbers))
        if self.pseudo_predicate is not None:
            predicates.insert(self.clause_plan.pseudo_predicate_at, self.pseudo_predicate)
        return NormalForm(tuple(predicates), self.clause_plan.clauses, self.clause_plan.program)


Form: TypeAlias = NormalForm | NumberedForm


def unnumbered(form: Form) -> NormalForm:
    """Return a form with its predicates in place of their numbers."""
    return form.normal_form() if isinstance(form, NumberedForm) else form
