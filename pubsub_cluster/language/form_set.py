"""Matches many normal forms against many events in plain Python, without kernels.

A *set* of events is an integer with bit i for event i, so AND, OR and NOT take one operation for all events.
The set of each distinct predicate is found once, among the distinct values of its attribute. A clause that
needs a certain value or word is filed under it, so that a few events do not have to visit every clause.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, reduce
from operator import and_, or_
from typing import Any

from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
from pubsub_cluster.language.checks.storage import PSEUDO_PREDICATES, check_of, has_check
from pubsub_cluster.language.event_sets import STEP_NAME, EventSets, Finder, Lookup, finder_of, value_lookups
from pubsub_cluster.language.event_tree import with_tree
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.reference.naive import Test, compile_expression

EVENTS_AT_ONCE = 2_048
"""Callers pass at most this many, because the sets of an attribute take the square of it in bits."""

type _Clause = tuple[int, list[int]]  # its form's key, and its literals in the order of testing
_COSTS = {PredicateKind.SET: 0, PredicateKind.RANGE: 1, PredicateKind.EXISTS: 1, PredicateKind.TEXT: 3}


def members(events: int) -> Iterator[int]:
    """Yield the numbers in a set of events, ascending."""
    while events:
        yield (lowest := events & -events).bit_length() - 1
        events ^= lowest


class FormSet:
    """Normal forms, each under a key of the caller's choice."""

    def __init__(self) -> None:
        self._numbers: dict[Predicate, int] = {}
        self._predicates: list[Predicate] = []
        self._costs: list[int] = []  # by literal
        self._lookups: list[Sequence[Lookup]] = []  # by literal: it holds only where one of them succeeds
        self._finders: dict[int, Finder] = {}
        self._filed: dict[Any, dict[Any, list[_Clause]]] = defaultdict(lambda: defaultdict(list))
        self._unfiled: dict[int | None, list[_Clause]] = defaultdict(list)  # by their first literal
        self._programs: dict[int, list[int]] = {}
        self._checks: dict[int, Callable[[], Test]] = {}

    def add(self, key: int, form: NormalForm) -> None:
        """Add a form under a new key."""
        numbers = list(map(self._number_of, form.predicates))

        def renumbered(codes: Iterable[int]) -> list[int]:
            return [code if code < 0 else 2 * numbers[code >> 1] + (code & 1) for code in codes]

        if has_check(form):
            self._checks[key] = cache(lambda: compile_expression(check_of(form)))  # type: ignore[arg-type]
        if form.clauses is None:
            self._programs[key] = renumbered(form.program)
        for clause in form.clauses or ():
            # The pseudo-predicates of a check only store it, and always pass.
            own = (one for one in clause if form.predicates[one >> 1].text_operator not in PSEUDO_PREDICATES)
            self._file((key, sorted(renumbered(own), key=self._costs.__getitem__)))

    def matches(self, events: Sequence[FlatEvent]) -> dict[int, int]:
        """Return the set of events of each form that has any. May raise `OutOfTime`."""
        sets = EventSets(events)
        known: dict[int, int] = {}

        def holding(literal: int) -> int:
            if (holders := known.get(literal >> 1)) is None:
                check_deadline(STEP_NAME)
                holders = known[literal >> 1] = self._finder(literal >> 1).find(sets)
            return sets.everything ^ holders if literal & 1 else holders

        found: dict[int, int] = {}
        for clauses, start in self._candidates(sets, holding):
            for key, literals in clauses:
                left = start
                for literal in literals:
                    if not (left := left & holding(literal)):
                        break
                else:
                    found[key] = found.get(key, 0) | left
        for key, program in self._programs.items():
            found[key] = _run(program, holding)
        if checked := found.keys() & self._checks.keys():
            events = list(map(with_tree, events))
        for key in checked:
            for at in members(found[key]):
                check_deadline(CHECK_STEP)
                found[key] ^= (not self._checks[key]()(events[at])) << at
        return {key: holders for key, holders in found.items() if holders}

    def _number_of(self, predicate: Predicate) -> int:
        number = self._numbers.setdefault(predicate, len(self._predicates))
        if number == len(self._predicates):
            self._predicates.append(predicate)
            lookups, cost = value_lookups(predicate), _COSTS.get(predicate.kind, 4)
            self._lookups += lookups, ()
            self._costs += 0 if lookups else cost, cost + 2  # a negation seldom excludes much
        return number

    def _finder(self, number: int) -> Finder:
        if number not in self._finders:
            self._finders[number] = finder_of(self._predicates[number])
        return self._finders[number]

    def _file(self, clause: _Clause) -> None:
        literals = clause[1]
        choices = [self._lookups[one] for one in literals if self._lookups[one]]
        if not choices:  # finding a text's words takes longer, so it waits until they are needed
            texts = (one >> 1 for one in literals if not one & 1 and self._costs[one] == 3)
            choices = [lookups for one in texts if (lookups := self._finder(one).lookups)]
        if not choices:
            self._unfiled[literals[0] if literals else None].append(clause)
            return
        # What many clauses need, such as their tenant, is probably in many events too.
        for table, key in choices[0] if len(choices) == 1 else min(choices, key=self._filed_count):
            self._filed[table][key].append(clause)

    def _filed_count(self, lookups: Sequence[Lookup]) -> int:
        return sum([1 + len(self._filed[table].get(key, ())) for table, key in lookups])

    def _candidates(
        self, sets: EventSets, holding: Callable[[int], int]
    ) -> Iterator[tuple[list[_Clause], int]]:
        """Yield groups of clauses, each with the events that they may hold on."""
        for table, clauses_of in self._filed.items():
            check_deadline(STEP_NAME)
            events_of = sets.table(table)
            yield from ((clauses_of[key], events_of[key]) for key in clauses_of.keys() & events_of.keys())
        for first, clauses in self._unfiled.items():
            if start := sets.everything if first is None else holding(first):
                yield clauses, start


def _run(program: list[int], holding: Callable[[int], int]) -> int:
    stack: list[int] = []
    for step in program:
        if step >= 0:
            stack.append(holding(step))
        else:
            count, is_or = divmod(-step, 2)
            stack[-count:] = [reduce(or_ if is_or else and_, stack[-count:])]
    return stack[0]
