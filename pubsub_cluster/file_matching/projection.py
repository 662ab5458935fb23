"""Finds the fields of an event that its matches depend on: its *projection*.

Log events mostly differ in timestamps and ids that few rules read. A rule's *gate* is the top-level
predicates that select its log source, such as channel and event id; gate attributes are inferred from the
rules. The rules whose gates hold are the event's *candidates*. Matches depend only on the gate attributes and
the attributes that the candidates read.

Making a class of events tests every gate, which pays only if many events share the class. That work has a
budget, which grows with the events. When it is spent, the gate attribute with the most values is given up.

ANY ATTRIBUTE predicates read every field. A literal prefilter on the raw line
(`language.strings.line_literals`) rules them out for most lines. The remaining lines are matched whole.

Without this module, `match` takes twice the CPU time on the public Windows logs.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.language.expression import (
    And,
    Atom,
    Expression,
    Operator,
    full_name,
    paths_of,
    predicates_of,
    with_full_names,
)
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression
from pubsub_cluster.language.strings.line_literals import compile_line_filter

GATE_ATTRIBUTES_MAX = 3
GATE_SHARE_MIN = 0.1
"""Minimum fraction of rules with a top-level equality on an attribute for it to be a gate attribute."""
CLASSES_MAX = 4_096
"""Size of the cache of source classes."""
WORK_FREE, WORK_PER_EVENT = 500_000, 10
"""The budget for making classes, in predicates tested or read; one takes under a microsecond."""
WORK_PER_CLASS, WORK_PER_KEYWORD = 100, 50
"""The fixed cost of a class, and that of compiling one ANY ATTRIBUTE predicate into its prefilter."""
_GATE_OPERATORS = frozenset({Operator.EQ, Operator.IN})

Read = Callable[[Mapping[str, Any]], Values]


class AnyAttributeFilter:
    """Finds lines that an ANY ATTRIBUTE predicate may match, which must be matched whole."""

    def __init__(self, atoms: Sequence[Atom]) -> None:
        self._test = compile_line_filter(atoms)
        self._is_empty = not atoms

    def passing(self, lines: Sequence[bytes]) -> list[bool]:
        """Return for each line whether one may hold."""
        if self._is_empty or self._test is None:
            return [not self._is_empty] * len(lines)
        return list(map(self._test, lines))


class SourceClass(NamedTuple):
    """The events that share the same gate attribute values.

    Attributes
    ----------
    candidates : tuple of int
        Positions of the rules that may hold.
    fields : tuple of str
        Attributes that matches depend on, those of the gates first.
    anywhere : AnyAttributeFilter
        Of the predicates on any attribute.
    is_windows : bool
        The events have a channel. Their fields are flat, so their lines are not searched for objects.
    """

    candidates: tuple[int, ...]
    fields: tuple[str, ...]
    anywhere: AnyAttributeFilter
    is_windows: bool = False


class Projection:
    """Finds the class of an event.

    Parameters
    ----------
    expressions : sequence of Expression
        Of the rules, by position.
    read : callable
        From attributes of an event as it came to the canonical values that rules see.
    sources : mapping of str to tuple of str
        Attributes of the event as it came that a rule's attribute may be taken from, itself not among them.

    Attributes
    ----------
    gate_attributes : tuple of str
    roots : frozenset of str
        Names under which an event may have an object that holds an attribute of some rule: of ``a.b`` it
        is ``a``.
    fields : tuple of str
        Attributes that the matches of some event depend on.
    """

    def __init__(
        self, expressions: Sequence[Expression], read: Read, sources: Mapping[str, tuple[str, ...]]
    ) -> None:
        self._read = read
        self._sources = sources
        self._atoms = [list(atoms_of(expression)) for expression in expressions]
        self._tops = [tuple(conjuncts(expression)) for expression in expressions]
        read_names = {
            name
            for atoms in self._atoms
            for atom in atoms
            for name in (atom.attribute, atom.other)
            if name is not None
        }
        read_names.update(*(sources.get(name, ()) for name in tuple(read_names)))
        self.fields = tuple(sorted(read_names))
        self.roots = frozenset(root for name in read_names for root in roots_of(name))
        self._use_gates(_gate_attributes(self._tops, sources))

    def _use_gates(self, attributes: tuple[str, ...]) -> None:
        self.gate_attributes = attributes
        names = frozenset(attributes)
        by_gate: dict[tuple[Expression, ...], list[int]] = {}
        for position, top in enumerate(self._tops):
            gate = tuple(part for part in top if reads_only(part, names))
            by_gate.setdefault(gate, []).append(position)
        self._gates: list[tuple[Test, list[int]]] = [
            (compile_expression(And(gate)), positions) for gate, positions in by_gate.items()
        ]
        self._class_work = WORK_PER_CLASS + sum(1 for gate in by_gate for _ in atoms_of(And(gate)))
        self._work_left = WORK_FREE
        self._classes: dict[bytes, SourceClass] = {}
        self._values: list[set[bytes]] = [set() for _ in attributes]
        self._general: SourceClass | None = None
        self._tests: dict[tuple[Atom, ...], AnyAttributeFilter] = {}

    def prepare(self, event_count: int) -> bool:
        """Add the next events to the budget; return whether `gate_attributes` and all classes changed."""
        is_spent = self._general is not None
        if is_spent:
            worst = self.gate_attributes[self._values.index(max(self._values, key=len))]
            self._use_gates(tuple(name for name in self.gate_attributes if name != worst))
        self._work_left += WORK_PER_EVENT * event_count
        return is_spent

    def class_of(self, gate_values: Sequence[Any]) -> SourceClass:
        """Return the class of an event; if the budget is spent, all rules may be its candidates.

        Parameters
        ----------
        gate_values : sequence
            The event's values of `gate_attributes`, in that order, as they came; None where one is missing.
        """
        key = text_of(gate_values)
        if found := self._classes.get(key):
            return found
        if self._work_left < 0:
            self._general = self._general or self._class_with(range(len(self._atoms)), False)
            return self._general
        if len(self._classes) >= CLASSES_MAX:
            self._classes.clear()
            self._values = [set() for _ in gate_values]
        for seen, value in zip(self._values, gate_values, strict=True):
            seen.add(trimmed(text_of([value])))
        found = self._classes[trimmed(key)] = self._made(gate_values)
        return found

    def _made(self, gate_values: Sequence[Any]) -> SourceClass:
        values = self._read(dict(zip(self.gate_attributes, gate_values, strict=True)))
        candidates = sorted(i for test, positions in self._gates if test(values) for i in positions)
        self._work_left -= self._class_work
        return self._class_with(candidates, "Channel" in values)

    def _class_with(self, candidates: Sequence[int], is_windows: bool) -> SourceClass:
        read: set[str] = set()
        anywhere: dict[Atom, None] = {}
        for i in candidates:
            self._work_left -= len(self._atoms[i])
            for atom in self._atoms[i]:
                if atom.attribute is None:
                    anywhere[atom] = None
                else:
                    read |= {atom.attribute} if atom.other is None else {atom.attribute, atom.other}
        read.update(*(self._sources.get(name, ()) for name in tuple(read)))
        fields = (*self.gate_attributes, *sorted(read.difference(self.gate_attributes)))
        return SourceClass(tuple(candidates), fields, self._anywhere(tuple(anywhere)), is_windows)

    def _anywhere(self, atoms: tuple[Atom, ...]) -> AnyAttributeFilter:
        found = self._tests.get(atoms)
        if found is None:
            self._work_left -= WORK_PER_KEYWORD * len(atoms)
            found = self._tests[atoms] = AnyAttributeFilter(atoms)
        return found


def lines_to_take_whole(lines: Sequence[bytes], sources: Sequence[SourceClass | None]) -> set[int]:
    """Return the indices of lines that a candidate's ANY ATTRIBUTE predicate may match."""
    by_test: dict[AnyAttributeFilter, list[int]] = {}
    for i, source in enumerate(sources):
        if source is not None and source.candidates:
            by_test.setdefault(source.anywhere, []).append(i)
    whole: set[int] = set()
    for test, numbers in by_test.items():
        passing = test.passing([lines[i] for i in numbers])
        whole.update(i for i, passes in zip(numbers, passing, strict=True) if passes)
    return whole


def text_of(values: Sequence[Any]) -> bytes:
    """Encode values as a cache key that distinguishes 1, 1.0 and true."""
    try:
        return orjson.dumps(values)
    except TypeError:  # an integer beyond 64 bits
        return repr(values).encode(errors="surrogatepass")


def roots_of(name: str) -> Iterator[str]:
    """Yield the dotted prefixes of a name: ``a`` and ``a.b`` for ``a.b.c``."""
    at = name.find(".")
    while at >= 0:
        yield name[:at]
        at = name.find(".", at + 1)


def atoms_of(expression: Expression) -> Iterator[Atom]:
    """Return all atoms of an expression with their full names, repeats included."""
    return (
        with_full_names(each, scope) for each, scope in predicates_of(expression) if isinstance(each, Atom)
    )


def attributes_of(expression: Expression) -> frozenset[str | None]:
    """Return the names of all attributes that an expression reads; None stands for any attribute."""
    names: set[str | None] = set()
    for predicate, scope in predicates_of(expression):
        names.update([full_name(path, scope) for path in paths_of(predicate)] or [None])
    return frozenset(names)


def reads_only(expression: Expression, names: frozenset[str]) -> bool:
    """Return whether an expression reads no attribute but `names`."""
    return all(
        atom.attribute in names and (atom.other is None or atom.other in names)
        for atom in atoms_of(expression)
    )


def conjuncts(expression: Expression) -> Iterator[Expression]:
    """Yield an expression's top-level conjuncts."""
    if isinstance(expression, And):
        for child in expression.children:
            yield from conjuncts(child)
    else:
        yield expression


def _gate_attributes(
    tops: Sequence[Sequence[Expression]], sources: Mapping[str, tuple[str, ...]]
) -> tuple[str, ...]:
    """Return the attributes that most rules test for equality at their top, the most frequent first."""
    counts: Counter[str] = Counter()
    for top in tops:
        counts.update({name for part in top for name in _compared(part) if name not in sources})
    often = [(name, n) for name, n in counts.items() if n >= max(2.0, GATE_SHARE_MIN * len(tops))]
    often.sort(key=lambda entry: (-entry[1], entry[0]))
    return tuple(name for name, _ in often[:GATE_ATTRIBUTES_MAX])


def _compared(expression: Expression) -> set[str]:
    """Return the attributes of a conjunct that is made of equalities with constants alone."""
    names: set[str] = set()
    for atom in atoms_of(expression):
        if atom.operator not in _GATE_OPERATORS or atom.attribute is None or atom.other is not None:
            return set()
        names.add(atom.attribute)
    return names
