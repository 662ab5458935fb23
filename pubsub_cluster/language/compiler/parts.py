"""Defines the compiled conditions, called *parts*, from which `from_conditions` puts a rule together.

A part is cached under its source text, so a condition that recurs in many rules is compiled once. Parts can
be joined with AND, OR and NOT without a syntax tree. A fast path raises `Declined` for a rule that needs a
template or the general compiler.
"""

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Any

import msgspec

from pubsub_cluster.language.compiler.canonical import Compound, Literal, canonical_literal
from pubsub_cluster.language.compiler.clause_plan import AND, ATOM, DERIVED, END, NOT, OR
from pubsub_cluster.language.compiler.normalise import in_any_of, phrase_test_of
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.expression import WORD_OPERATORS, And, Atom, Computed, Expression, Not, Or
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.schema import Schema

SOURCE_SIZE_MAX = 256
"""The longest source text of a condition that is cached."""
MEMBERS_PER_ENTRY = 4
"""So many members of a list take about the memory of a predicate."""


class Declined(Exception):
    """The rule needs a template or the general compiler. It may be valid."""


class Part(msgspec.Struct, gc=False):
    """A compiled condition.

    Attributes
    ----------
    formula : str
        See `clause_plan`. It is `ATOM` only for an atom, because an OR joins the phrases of atoms only.
    numbers : sequence of int
        Of its predicates in a vocabulary, from left to right.
    check : tuple or None
        The exact test of a circle or an ANY is stored as pseudo-predicates (`checks.storage`). This has
        the vocabulary's numbers for those that describe the test, and the one that holds its constants.
    """

    formula: str
    numbers: Sequence[int]
    check: tuple[list[int], Predicate] | None = None


class PartCache(dict[bytes | str, int | Part]):
    """Conditions by their source text: bytes for the JSON form. Most are atoms, which are just a number."""

    def __init__(self, vocabulary: Vocabulary) -> None:
        self._vocabulary = vocabulary

    def part(self, source: bytes | str) -> Part | None:
        """Return a condition if it is known."""
        known = self.get(source)
        return Part(ATOM, (known,)) if isinstance(known, int) else known

    def keep(self, source: bytes | str, part: Part) -> Part:
        """Remember a condition unless it is long, and return it."""
        if len(source) <= SOURCE_SIZE_MAX:
            self[source] = part.numbers[0] if part.formula == ATOM else part
        return part

    def keep_atom(self, source: bytes | str, atom: Atom, schema: Schema) -> Part:
        """Number and remember the meaning of an atom; raises `Declined` if it has none."""
        return self.keep(source, self.of_tree(atom, schema, len(source)))

    def of_tree(self, tree: Expression, schema: Schema, size: int) -> Part:
        """Number the predicates of connectives over atoms, given the size of their source text."""
        if isinstance(tree, Not):
            return negation(self.of_tree(tree.child, schema, size))
        if isinstance(tree, (And, Or)):
            parts = [self.of_tree(child, schema, size // len(tree.children)) for child in tree.children]
            if not parts:
                raise Declined
            return conjunction(parts) if isinstance(tree, And) else disjunction(parts, self._vocabulary)
        if isinstance(tree, Computed):
            raise Declined
        try:
            return self.atom(canonical_literal(tree, schema), size)
        except Compound as compound:
            return self.of_tree(compound.expression, schema, size)

    def atom(self, literal: Literal | None, size: int) -> Part:
        """Number one predicate."""
        if literal is None:
            raise Declined
        predicate, is_negated = literal
        vocabulary = self._vocabulary
        vocabulary.room -= size // SOURCE_SIZE_MAX + len(predicate.constants) // MEMBERS_PER_ENTRY
        return Part(NOT + ATOM if is_negated else ATOM, (vocabulary.add(predicate),))


def negation(part: Part) -> Part:
    """Return NOT of a part."""
    return Part(NOT + _as_operand(part), part.numbers)


def conjunction(parts: Iterable[Part]) -> Part:
    """Return AND of some parts."""
    formula = ""
    numbers: list[int] = []
    for part in parts:
        formula += part.formula
        numbers += part.numbers
    return Part(AND + ATOM + END if formula == ATOM else formula, numbers)


def disjunction(parts: Iterable[Part], vocabulary: Vocabulary) -> Part:
    """Return OR of some parts. As in `normalise`, neighbours that look for one phrase become one."""
    predicates = vocabulary.predicates

    def phrase_test(part: Part) -> Any:
        if part.formula == ATOM:
            predicate = predicates[part.numbers[0]]
            if predicate.text_operator in WORD_OPERATORS and predicate.attribute is not None:
                return phrase_test_of(predicate)
        return None

    formula = ""
    numbers: list[int] = []
    for test, run in groupby(parts, phrase_test):
        if test is None:
            for part in run:
                formula += _as_operand(part)
                numbers += part.numbers
        else:
            formula += DERIVED
            numbers.append(vocabulary.add(in_any_of([predicates[part.numbers[0]] for part in run])))
    return Part(formula if formula == DERIVED else OR + formula + END, numbers)


def _as_operand(part: Part) -> str:
    return part.formula if part.formula in (ATOM, DERIVED) else AND + part.formula + END
