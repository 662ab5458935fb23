"""Answers the sweep's questions about whether a miss ends an alert.

A rule with a `clear_when` has that as its condition. For any other, a miss without a gap ends the alert, and
many rules share that test. Only for an event with a gap is the rule's own ending read (`language.gaps`).
"""

import functools
from collections.abc import Callable, Iterable

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import has_check
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.expression import And, Expression
from pubsub_cluster.language.gaps import readings_of
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline.keyed.views import Subject, Views, terms_of
from pubsub_cluster.pipeline.matching.conditions import (
    CONDITIONS_KEPT,
    compile_ending,
    ending_of,
    without_invalid,
)
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.shm.catalogue.readings import forms_without_thresholds
from pubsub_cluster.workers.kernels import alerts as k

CASES_MAX = 1 << 18
type _Outcomes = Callable[[FlatEvent], int]


@functools.lru_cache(CONDITIONS_KEPT)
def _compiled(
    condition: bytes | Expression, schema: Schema, limits: Limits
) -> tuple[_Outcomes, list[tuple[Subject, float]]]:
    """Return the test and the terms of a stored condition, or of the readings of a rule."""
    if isinstance(condition, bytes):
        (holds, trees), otherwise = compile_ending(condition, schema, limits), k.KEEPS
    else:
        holds, trees = compile_expression(condition), [condition]
        otherwise, schema = k.UNDECIDED, EMPTY_SCHEMA
    terms = dict.fromkeys(term for tree in trees for term in terms_of(tree, schema))
    return (lambda event: k.ENDS if holds(event) else otherwise), list(terms)


class Endings:
    """The conditions that one task has needed so far. Rules are numbered across the parts, from `firsts`."""

    def __init__(self, engine: PartsEngine, limits: Limits, alerts: I8, firsts: I8) -> None:
        self._engine, self._limits, self._alerts, self._firsts = engine, limits, alerts, firsts
        self._numbers: dict[tuple[bytes | Expression, int], int] = {}
        self._by_form: dict[tuple[int, int], int] = {}
        self._tests: list[tuple[int, _Outcomes]] = [(0, bool)]  # each with its part
        self._subjects: dict[tuple[int, Subject], int] = {}  # the numbers of the views, by part
        self._views: list[Views] = []
        self._term_count = self._view_count = self._event_count = self._case_count = 0
        integers, floats = np.zeros((0, 0), np.int64), np.zeros((0, 0))
        self.conditions = k.Conditions(
            np.zeros((1, len(k.CONDITION_FIELDS)), np.int64), np.zeros(0, np.int64), np.zeros(0),
            floats, floats, integers, integers,
            np.zeros(2 * CASES_MAX, np.int64), np.zeros((len(alerts), 3), np.int64),
        )  # fmt: skip

    def begin(self, payload: Payload, rules: I8) -> None:
        """Take the next events, and the rules that they match."""
        self._views = [
            Views(part.as_seen(payload), part.schema, self._event_count + 1) for part in self._engine.parts
        ]
        self._event_count, self._view_count = self._event_count + (count := payload.header["event_count"]), 0
        self._resize_views(0, count)
        new = np.unique(rules[self._alerts[rules, k.CONDITION] == 0])
        parts = self._firsts.searchsorted(new, "right") - 1
        for part in np.unique(parts).tolist():
            own = new[parts == part]
            self._alerts[own, k.CONDITION] = list(self._first_conditions(part, own - self._firsts[part]))
        self._show_views()

    def answer(self, count: int, event: int) -> None:
        """Answer the first questions in `Conditions.asked`."""
        for rule, field, case in self.conditions.asked[:count].tolist():
            if not (number := self._alerts.item(rule, field)):
                part = self._firsts.searchsorted(rule, "right").item() - 1
                ending = ending_of(self._engine, part, rule - self._firsts.item(part))
                self._alerts[rule, field] = self._number_of(ending, part)
                continue
            (part, test), cases = self._tests[number], self.conditions.cases
            self.conditions.fields[number, k.OUTCOME] = outcome = test(self._views[part].event(event))
            if (count := self._case_count + 1) > CASES_MAX:
                cases[:], count = 0, 1
            cases[k.place_of(cases, case)], self._case_count = case + outcome, count
        self._show_views()

    def _first_conditions(self, part: int, rows: I8) -> Iterable[int]:
        own = self._engine.parts[part]
        assert own.directory is not None
        forms = forms_without_thresholds(own.catalogue, rows.astype(np.int32))
        for row, status, form in zip(
            rows.tolist(), own.directory.status[rows].tolist(), forms.tolist(), strict=True
        ):
            if status >= 0:
                yield self._number_of(own.directory.condition(status), part)
            elif (part, form) in self._by_form:
                yield self._by_form[part, form]
            else:
                rule = expression_of(normal := own.catalogue.normal_form(row))
                yield (number := self._number_of(And((*readings_of(rule), without_invalid([rule]))), part))
                if not has_check(normal):  # whose readings may depend on its constants, as a divisor's do
                    self._by_form[part, form] = number

    def _number_of(self, condition: bytes | Expression, part: int) -> int:
        if (number := self._numbers.setdefault((condition, part), len(self._tests))) == len(self._tests):
            test, terms = _compiled(condition, self._engine.parts[part].schema, self._limits)
            self._tests.append((part, test))
            first, self._term_count = self._term_count, self._term_count + len(terms)
            own = self.conditions
            self.conditions = own = own._replace(
                fields=_with_room(own.fields, number + 1),
                term_view=_with_room(own.term_view, self._term_count),
                term_constant=_with_room(own.term_constant, self._term_count),
            )
            own.fields[number] = first, self._term_count, 0, k.UNKNOWN
            for at, (subject, constant) in enumerate(terms, first):
                own.term_view[at] = self._subjects.setdefault((part, subject), len(self._subjects))
                own.term_constant[at] = constant
        return number

    def _show_views(self) -> None:
        """Compute the views that the present events lack."""
        if self._view_count < len(self._subjects):
            self._resize_views(len(self._subjects))
            own = self.conditions
            for at, (part, subject) in enumerate(list(self._subjects)[self._view_count :], self._view_count):
                own.numbers[at], own.errors[at], own.kinds[at], own.cells[at] = self._views[part].of(subject)
            self._view_count = len(self._subjects)

    def _resize_views(self, view_count: int, event_count: int | None = None) -> None:
        arrays = {name: getattr(self.conditions, name) for name in ("numbers", "errors", "kinds", "cells")}
        if event_count is not None:
            arrays = {name: np.zeros((0, event_count), one.dtype) for name, one in arrays.items()}
        self.conditions = self.conditions._replace(
            **{name: _with_room(one, view_count) for name, one in arrays.items()}
        )


def _with_room(array: np.ndarray, count: int) -> np.ndarray:
    """Return `array` with at least `count` rows. It grows by `count`, so that it is seldom copied."""
    if count <= len(array):
        return array
    return np.concatenate([array, np.empty((count, *array.shape[1:]), array.dtype)])
