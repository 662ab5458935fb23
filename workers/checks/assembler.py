"""Translates the shape of a check to a program for `kernels.checks.evaluate`.

Programs are assembled from their end: each method gets the instructions that follow, and returns its first.
"""

from dataclasses import replace
from itertools import count
from typing import Any, NamedTuple, assert_never

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.language.checks.parts import Ratio, indexed_threshold_of, parts_of
from pubsub_cluster.language.checks.storage import expression_of_shape
from pubsub_cluster.language.expression import (
    ARITHMETIC_OPERATORS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Expression,
    Inside,
    Is,
    Not,
    Operator,
    Or,
    Path,
    Presence,
    Quantified,
    Reading,
    Reference,
    Term,
    Within,
    full_name,
    predicates_of,
)
from pubsub_cluster.language.geometry import coordinate_paths
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.readings import with_numbers_read
from pubsub_cluster.workers.checks.nested_reader import NestedReader
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.parsing.entries import (
    KIND_ARRAY,
    KIND_BOOLEAN,
    KIND_NULL,
    KIND_NUMBER,
    KIND_OBJECT,
    KIND_TEXT,
)
from pubsub_cluster.workers.kernels.parsing.readings import CODE_OF, PLAIN

KEYS_MAX = 3
_ORDERS = {Operator(name): orders for name, orders in op.ORDERS.items()}
_IN_PYTHON = (Operator.MATCHES, Operator.IN_NETWORK, Operator.WORD_PATTERN)
_SCALARS = 1 << KIND_BOOLEAN | 1 << KIND_NUMBER | 1 << KIND_TEXT
_KINDS = {
    Presence.PRESENT: _SCALARS | 1 << KIND_NULL | 1 << KIND_OBJECT | 1 << KIND_ARRAY,
    Presence.JSON_NULL: 1 << KIND_NULL,
    Presence.OBJECT: 1 << KIND_OBJECT,
    Presence.NOT_NULL: _SCALARS | 1 << KIND_OBJECT,
}


class _Place(NamedTuple):
    """Where an instruction goes next, and its scope."""

    if_true: int
    if_false: int
    depth: int = 0
    scope: str | None = None

    def negated(self) -> _Place:
        return self._replace(if_true=self.if_false, if_false=self.if_true)

    def then(self, instruction: int) -> _Place:
        return self._replace(if_true=instruction)


class _TooDeep(Exception):
    """The program needs more scopes or registers than the kernel has."""


def _needs_python(atom: Atom) -> bool:
    is_rewritten = atom.ignore_accents or atom.stemmed is not None
    return atom.other is None and (is_rewritten or atom.operator in _IN_PYTHON)


def _is_slow(node: Expression) -> bool:
    """Return whether an operand should come last, so that the others may make it unnecessary."""
    return any(isinstance(each, Atom) and _needs_python(each) for each, _ in predicates_of(node))


def _keys_of(node: Expression) -> list[Atom]:
    """Return the first few plain equalities that a condition requires."""
    if isinstance(node, And):
        return [key for child in node.children for key in _keys_of(child)][:KEYS_MAX]
    if not isinstance(node, Atom) or node.operator is not Operator.EQ or node.attribute is None:
        return []
    return [] if node.other is not None or node.reading in CODE_OF or _needs_python(node) else [node]


class Assembler:
    """Collects programs in `code`, and tells `reader` which attributes they read.

    Attributes
    ----------
    asked : dict of int to Atom
        By instruction: the tests that Python runs. Their constants count from the instruction's.
    """

    def __init__(self, reader: NestedReader) -> None:
        self.code: I4 = np.zeros((64, op.INSTRUCTION_WORDS), np.int32)
        self.uses_words = False
        self.asked: dict[int, Atom] = {}
        self._reader = reader
        self._count = 0

    def add(self, shape: Predicate) -> int:
        """Assemble the program of a shape pseudo-predicate; return its first instruction, or an outcome."""
        numbered = expression_of_shape(shape, count().__next__)  # each constant is its own index
        try:
            return self._expression(numbered, _Place(op.HOLDS, op.FAILS))
        except _TooDeep:
            return op.UNDECIDED

    def add_part(self, shape: Predicate, number: int, is_term: bool) -> int:
        """As `add`, for one part of a check (`language.checks.parts`), or for the value of its term."""
        part = parts_of(expression_of_shape(shape, count().__next__))[number]
        threshold = indexed_threshold_of(part) if is_term else None
        try:
            if threshold is None:
                return self._expression(part, _Place(op.HOLDS, op.FAILS))
            if isinstance(threshold[0], Ratio):
                return self._ratio(threshold[0])
            return self._term(threshold[0], 0, op.AS_OPERAND, _Place(op.VALUE, op.FAILS))
        except _TooDeep:
            return op.UNDECIDED

    def _ratio(self, ratio: Ratio) -> int:
        """Fail if an attribute is missing, and stay undecided if the ratio tells nothing."""
        place, divisor = _Place(op.VALUE, op.UNDECIDED), ratio.right
        divide = self._term(ratio, 0, op.AS_OPERAND, place)
        # This needs no zero among the row's constants, and is undecided for a divisor near underflow.
        is_positive = Comparison(Operator.GT, Arithmetic("+", divisor, divisor), divisor)
        guard = self._expression(is_positive, place.then(divide))
        return self._operands(ratio.left, divisor, 0, 0, _Place(guard, op.FAILS))

    def _expression(self, node: Expression, place: _Place) -> int:
        match node:
            case Not(child):
                return self._expression(child, place.negated())
            case And(children):
                for child in reversed(sorted(children, key=_is_slow)):
                    place = place.then(self._expression(child, place))
                return place.if_true
            case Or(children):
                for child in reversed(sorted(children, key=_is_slow)):
                    place = place._replace(if_false=self._expression(child, place))
                return place.if_false
            case Quantified(path, condition, every):
                name = full_name(path, place.scope)
                loops, inner = self._positions(path, place.negated() if every else place)
                loop, inner = self._loop(op.NEXT_ELEMENT, name, inner._replace(scope=name))
                body = self._expression(condition, inner.negated() if every else inner)
                if not every and inner.depth == 1 and (keys := _keys_of(condition)):
                    return self._enter_by_keys(loop, body, keys, name)
                return self._enter([*loops, loop], body)
            case Is(path, presence):
                loops, inner = self._positions(path, place)
                number = self._reader.want(full_name(path, place.scope), with_structure=True)
                return self._enter(loops, self._emit(op.TEST_KIND, inner, number, first=_KINDS[presence]))
            case Comparison(operator, reading=reading):
                read, mode = with_numbers_read(node), op.comparison_mode(operator, reading)
                last = self._emit(op.COMPARE, place, first=_ORDERS[operator], second=mode)
                return self._operands(read.left, read.right, 0, 0, place.then(last))
            case Within() | Inside():
                test, constant = (
                    (op.WITHIN, node.latitude) if isinstance(node, Within) else (op.INSIDE, node.area)
                )
                for paths in reversed(coordinate_paths(node)):
                    latitude, longitude = (Reference(path, as_number=True) for path in paths)
                    last = self._emit(test, place, constant=constant)
                    first = self._operands(latitude, longitude, 0, op.AS_OPERAND, place.then(last))
                    place = place._replace(if_false=first)
                return place.if_false
            case Atom():
                return self._atom(node, place)
        assert_never(node)

    def _atom(self, atom: Atom, place: _Place) -> int:
        operator, constant = atom.operator, atom.value
        if atom.attribute is None:
            return op.UNDECIDED
        name = self._reader.want(full_name((atom.attribute,), place.scope))
        if atom.other is not None:
            other = self._reader.want(full_name((atom.other,), place.scope))
            mode = op.comparison_mode(operator, atom.reading, atom.ignore_case, atom.ignore_accents)
            return self._emit(op.TEST_PAIRS, place, name, first=other, second=mode)
        if _needs_python(atom):
            first = constant[0] if isinstance(constant, tuple) else constant
            instruction = self._emit(op.TEST_IN_PYTHON, place, name, first)
            value = tuple(range(len(constant))) if isinstance(constant, tuple) else 0
            self.asked[instruction] = replace(atom, value=value)
            return instruction
        if operator is Operator.EXISTS:
            return self._emit(op.TEST_KIND, place, name, first=_SCALARS)
        reading = CODE_OF.get(atom.reading or Reading.PLAIN, PLAIN) << op.READING_SHIFT
        if operator in _ORDERS:
            return self._emit(op.TEST_ORDER, place, name, constant, _ORDERS[operator], reading)
        if operator is Operator.BETWEEN:
            above = _ORDERS[Operator.GT if atom.lo_open else Operator.GE]
            below = _ORDERS[Operator.LT if atom.hi_open else Operator.LE]
            return self._emit(op.TEST_ORDER, place, name, atom.lo, above, below | reading)
        if isinstance(constant, tuple):
            return self._emit(
                op.TEST_MEMBER,
                place,
                name,
                constant[0],
                len(constant),
                (operator is Operator.NOT_IN) | reading,
            )
        assert operator in (Operator.LIKE, Operator.WORDS)
        self.uses_words |= operator is Operator.WORDS
        return self._emit(op.TEST_LIKE, place, name, constant, atom.ignore_case, operator is Operator.WORDS)

    def _operands(self, left: Term, right: Term, register: int, mode: int, place: _Place) -> int:
        """Load two terms into a register and the next one."""
        if register + 1 == op.REGISTERS_MAX:
            raise _TooDeep
        return self._term(left, register, mode, place.then(self._term(right, register + 1, mode, place)))

    def _term(self, term: Term, register: int, mode: int, place: _Place) -> int:
        if isinstance(term, Arithmetic):
            last = self._emit(
                op.CALCULATE, place, first=register, second=ARITHMETIC_OPERATORS.index(term.operator)
            )
            return self._operands(term.left, term.right, register, op.AS_OPERAND, place.then(last))
        if not isinstance(term, Reference):
            return self._emit(op.LOAD_CONSTANT, place, constant=term, first=register)
        loops, inner = self._positions(term.path, place, is_single=True)
        name = self._reader.want(full_name(term.path, place.scope))
        mode |= op.AS_NUMBER * term.as_number
        return self._enter(loops, self._emit(op.LOAD, inner, name, first=register, second=mode))

    def _positions(self, path: Path, place: _Place, is_single: bool = False) -> tuple[list[int], _Place]:
        """Open a loop for each array position of a path; return them and the place of their body."""
        loops = []
        for number, step in enumerate(path):
            if isinstance(step, int):
                name = full_name(path[:number], place.scope)
                loop, place = self._loop(op.NEXT_POSITION, name, place, step, is_single)
                loops.append(loop)
        return loops, place

    def _loop(self, operation: int, name: str, place: _Place, *arguments: int) -> tuple[int, _Place]:
        """Open a loop that holds once its body does; return its instruction and the body's place."""
        if place.depth + 1 == op.DEPTH_MAX:
            raise _TooDeep
        advance = self._emit(operation, place, self._reader.want(name, with_structure=True), 0, *arguments)
        return advance, place._replace(if_false=advance, depth=place.depth + 1)

    def _enter(self, loops: list[int], body: int) -> int:
        """Close nested loops around their body."""
        for advance in reversed(loops):
            self.code[advance, op.IF_TRUE] = body
            body = self._emit(op.REWIND, _Place(advance, advance, self.code[advance, op.DEPTH]))
        return body

    def _enter_by_keys(self, advance: int, body: int, keys: list[Atom], scope: str) -> int:
        """Close a loop at depth 0 that needs only the elements which satisfy some equalities."""
        self.code[advance, op.IF_TRUE], first = body, advance
        for number, key in reversed(list(enumerate(keys))):
            name = self._reader.want(full_name((str(key.attribute),), scope))
            kind = op.FURTHER_KEY if number else op.FIRST_KEY
            first = self._emit(op.REWIND, _Place(first, first), name, key.value, kind)
        return first

    def _emit(
        self, operation: int, place: _Place, name: int = 0, constant: Any = 0, first: int = 0, second: int = 0
    ) -> int:
        if self._count == len(self.code):
            self.code = np.concatenate((self.code, self.code))
        self.code[self._count] = (
            operation,
            place.if_true,
            place.if_false,
            place.depth,
            name,
            constant,
            first,
            second,
        )
        self._count += 1
        return self._count - 1
