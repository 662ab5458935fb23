"""Canonical predicates and normal forms: the input of every engine.

A `Predicate` is an atom with its constants converted to the attribute's domain. Comparisons become ranges of
one value kind, ``in`` becomes a set, and ``!=`` and ``not in`` become its negation. Predicates are tuples,
so a dictionary can intern them.

Value kinds and constants
    number: Python int or float, compared exactly; timestamps are int microseconds, enumerated values
    their rank, hierarchical values their pre-order number. text: UTF-8 bytes (byte order is code point
    order). boolean: False and True. The other kinds are numbers too, but those of a reading
    (`language.readings`): microseconds, days, or numbers that text may spell.
"""

import enum
from typing import NamedTuple, TypeAlias

from pubsub_cluster.language.expression import Reading

CanonicalConstant: TypeAlias = bool | int | float | bytes


class ValueKind(enum.IntEnum):
    """Kind of a value; predicates never hold across kinds."""

    BOOLEAN = 1
    NUMBER = 2
    TEXT = 3
    TIME = 4
    DATE = 5
    NUMERIC = 6


KIND_OF_READING = {
    Reading.NUMBER: ValueKind.NUMERIC,
    Reading.TIME: ValueKind.TIME,
    Reading.DATE: ValueKind.DATE,
}
READING_OF_KIND: dict[ValueKind | None, Reading] = {kind: one for one, kind in KIND_OF_READING.items()}


class PredicateKind(enum.IntEnum):
    """Form of a canonical predicate."""

    EXISTS = 0  # some value of any kind
    RANGE = 1  # some value of `value_kind` between `lo` and `hi`
    SET = 2  # some value equal to one of `constants`
    EXCEPT = 3  # some value of `value_kind` different from all `constants`; for unique attributes
    TEXT = 4  # some text for which `text_operator` holds with `constants`
    COMPARE = 5  # a value of `attribute` compares by `text_operator` with one of `other`


class Predicate(NamedTuple):
    """A canonical predicate; hashable.

    Attributes
    ----------
    kind : PredicateKind
    attribute : str or None
        None: any attribute (kind TEXT only).
    value_kind : ValueKind or None
        For RANGE and EXCEPT. For COMPARE, TEXT if values are compared as they are, and TIME if only times
        are read.
    lo, hi : CanonicalConstant or None
        For RANGE; None is unbounded within the value kind.
    lo_open, hi_open : bool
        For RANGE.
    constants : tuple of (ValueKind, CanonicalConstant)
        For SET and EXCEPT, sorted by kind and value and without repeats; for TEXT the pattern or
        patterns, as bytes of the text as written (not folded).
    text_operator : str
        For TEXT one of ``= in prefix suffix contains like matches in_network`` (the first two only
        with a modifier); for COMPARE one of ``= != < <= > >=``; else empty.
    ignore_case, ignore_accents : bool
        For TEXT, and for COMPARE by ``=`` and ``!=``: texts are folded.
    other : str or None
        For COMPARE.
    stemmed : str or None
        For words: a language.
    also_in : tuple of str
        For words: further attributes whose texts count too. They ascend after `attribute`.
    """

    kind: PredicateKind
    attribute: str | None
    value_kind: ValueKind | None = None
    lo: CanonicalConstant | None = None
    hi: CanonicalConstant | None = None
    lo_open: bool = False
    hi_open: bool = False
    constants: tuple[tuple[ValueKind, CanonicalConstant], ...] = ()
    text_operator: str = ""
    ignore_case: bool = False
    other: str | None = None
    ignore_accents: bool = False
    stemmed: str | None = None
    also_in: tuple[str, ...] = ()

    @property
    def reading(self) -> Reading | None:
        """What it tests of its attribute's values; as `Atom.reading`. All members of a set have the same."""
        if self.kind is PredicateKind.COMPARE:
            return None if self.value_kind is None else READING_OF_KIND.get(self.value_kind, Reading.PLAIN)
        kind = self.constants[0][0] if self.kind is PredicateKind.SET and self.constants else self.value_kind
        return READING_OF_KIND.get(kind, Reading.PLAIN)

    def by_attribute(self) -> list[Predicate]:
        """Return predicates without `also_in`, of which one must hold."""
        if not self.also_in:
            return [self]
        return [self._replace(attribute=name, also_in=()) for name in (self.attribute, *self.also_in)]


class NormalForm(NamedTuple):
    """An expression as clauses, or as a Boolean program when clauses would be many.

    A literal is ``2 * i + negated`` for the predicate ``predicates[i]``.

    Attributes
    ----------
    predicates : tuple of Predicate
        Distinct predicates, in order of first use.
    clauses : tuple of tuple of int, or None
        Literals of each clause, sorted and without repeats. ``()`` never holds; a clause ``()`` always does.
    program : tuple of int
        Postfix code, empty when there are clauses: a literal >= 0 pushes its truth, ``-2 * n`` replaces the
        top n values by their conjunction, ``-2 * n - 1`` by their disjunction (n >= 1).
    """

    predicates: tuple[Predicate, ...]
    clauses: tuple[tuple[int, ...], ...] | None
    program: tuple[int, ...] = ()
