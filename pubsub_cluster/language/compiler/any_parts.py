"""Compiles ``ANY array (atom AND ...)`` atom by atom, because the whole seldom repeats but its atoms do.

Each atom gives a predicate of the necessary condition and a piece of the check. The general compiler makes
the pseudo-predicates (`language.checks.storage`) once for each shape of check, so the stored form is defined
only there.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import shape_and_constants, typed_constants
from pubsub_cluster.language.compiler.canonical import canonical_literal, with_members
from pubsub_cluster.language.compiler.clause_plan import ARRAY, CHECK, DERIVED
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.parts import SOURCE_SIZE_MAX, Declined, Part, PartCache
from pubsub_cluster.language.compiler.split import checked_atom
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.expression import Atom, Expression, with_full_names
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.written import is_odd, repeats_scope


class _Element(NamedTuple):
    """An atom inside ANY: the number of its predicate, and its piece of the check."""

    number: int
    shape: bytes
    constants: tuple[Any, ...]


class _Model(NamedTuple):
    """What all conditions with one shape share; `pseudo_predicates` are numbers."""

    formula: str
    pseudo_predicates: list[int]
    constants: Predicate


class AnyParts[Source: (bytes, str)]:
    """Compiles such conditions in one form; raises `Declined` or `CallerError`.

    Parameters
    ----------
    schema : Schema
    limits : Limits
    vocabulary : Vocabulary
    atom_of : callable
        Reads a well-formed atom.
    tree_of : callable
        Parses a whole condition within the given limits.
    """

    def __init__(
        self,
        schema: Schema,
        limits: Limits,
        vocabulary: Vocabulary,
        atom_of: Callable[[Source], Atom | None],
        tree_of: Callable[[Source, Limits], Expression],
    ) -> None:
        self._schema, self._vocabulary, self._numbering = schema, vocabulary, PartCache(vocabulary)
        self._limits = replace(limits, nesting_depth_max=limits.nesting_depth_max - 1)  # for the outer AND
        self._atom_of: Callable[[Source], Atom | None] = atom_of
        self._tree_of: Callable[[Source, Limits], Expression] = tree_of
        self._elements: dict[tuple[str, Source], _Element] = {}
        self._models: dict[tuple[Any, ...], _Model] = {}

    def part(self, source: Source, array: str, atoms: Sequence[Source]) -> Part:
        """Compile a condition, given the source texts of its atoms."""
        known = self._elements.get
        elements = [known((array, one)) or self._element(array, one) for one in atoms]
        numbers, shapes, constants = zip(*elements, strict=True)
        model = self._models.get((array, shapes)) or self._model(source, (array, shapes), numbers)
        return Part(
            model.formula,
            numbers,
            (model.pseudo_predicates, with_members(model.constants, sum(constants, ()))),
        )

    def _element(self, array: str, source: Source) -> _Element:
        atom = self._atom_of(source)
        if atom is None or atom.attribute is None or atom.other or atom.ignore_case or atom.ignore_accents:
            raise Declined
        if repeats_scope(atom.attribute, array) or is_odd(atom.attribute):  # the linter must see the check
            raise Declined
        literal = canonical_literal(with_full_names(atom, array), self._schema)
        if literal is None or literal.negated:
            raise Declined
        shape, constants = shape_and_constants(checked_atom(atom, literal))
        (number,) = self._numbering.atom(literal, len(source)).numbers
        element = _Element(number, shape, typed_constants(constants))
        if len(source) <= SOURCE_SIZE_MAX:
            self._elements[array, source] = element
            self._vocabulary.room -= 1
        return element

    def _model(self, source: Source, key: tuple[Any, ...], numbers: Sequence[int]) -> _Model:
        vocabulary, count = self._vocabulary, len(numbers)
        predicates = normalise(self._tree_of(source, self._limits), self._schema, self._limits).predicates
        if predicates[:count] != tuple(map(vocabulary.predicates.__getitem__, numbers)):
            raise Declined
        shape, constants, *array = predicates[count:]
        formula = DERIVED * count + CHECK + ARRAY * len(array)
        model = self._models[key] = _Model(formula, list(map(vocabulary.add, (shape, *array))), constants)
        vocabulary.room -= count + len(source) // SOURCE_SIZE_MAX
        return model
