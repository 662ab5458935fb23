"""Finds attributes that a tenant's rules need as numbers, while its events have them as text with a digit.

Rules are searched only for attributes that have had such text several times. A search stops at the first such
rule, and goes on once that rule is removed, paused or expired.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.grouping import run_starts
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.expression import (
    Atom,
    Comparison,
    Expression,
    Reference,
    Spatial,
    full_name,
    point_references,
    predicates_of,
    references,
)
from pubsub_cluster.language.numeric_text import is_numeric_text, is_unreadable_text
from pubsub_cluster.language.predicate import NormalForm, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.rows import check_carriers
from pubsub_cluster.tuner.feeds.rules import KEPT_S, STEPS_MAX, Rules

RECENT_VALUES, TEXTS_MIN = 256, 4  # an attribute is judged by these, so that one stray value does not count
ATTRIBUTES_MAX = 4_096  # events that use ids as keys have very many
DECODED_ROWS_MAX = 48  # of one step


@dataclass(slots=True)
class _Attribute:
    """One tenant's attribute that has had such text."""

    text_bits: int = 0  # one for each recent value
    seen_at_s: float = 0.0  # the last such text
    searched_rows: int = 0
    row: int | None = None  # of a rule that needs a number
    tenant: str | None = None  # set from when such a rule is found until a search ends without one

    @property
    def is_suspect(self) -> bool:
        return self.text_bits.bit_count() >= TEXTS_MIN

    def add(self, is_text: bool, now_s: float) -> None:
        self.text_bits = (2 * self.text_bits + is_text) % (1 << RECENT_VALUES)
        if is_text:
            self.seen_at_s = now_s


class NumericText:
    """Follows one kind of text in sampled values: that which ``NUMBER`` can read, or that which it cannot."""

    def __init__(self, is_readable: bool) -> None:
        self._is_readable = is_readable
        self._attributes: dict[tuple[int, str], _Attribute] = {}  # by tenant key and name

    @property
    def has_doubts(self) -> bool:
        """Whether some attribute has such text."""
        return any(one.is_suspect for one in self._attributes.values())

    def observe(self, events: Iterable[tuple[int, Mapping[str, tuple[Any, ...]]]], now_s: float) -> None:
        """Count the values of events, each given with its tenant key."""
        is_such_text = is_numeric_text if self._is_readable else is_unreadable_text
        for tenant, event in events:
            for name, values in event.items():
                if not values:
                    continue
                is_text = is_such_text(values[0])
                if is_text or (tenant, name) in self._attributes:
                    self._attributes.setdefault((tenant, name), _Attribute()).add(is_text, now_s)
        if len(self._attributes) > ATTRIBUTES_MAX:
            ranked = sorted(self._attributes.items(), key=lambda one: (one[1].is_suspect, one[1].seen_at_s))
            self._attributes = dict(ranked[-ATTRIBUTES_MAX:])

    def forget_rows(self) -> None:
        """Begin the searches of the rules again."""
        for one in self._attributes.values():
            one.searched_rows, one.row = 0, None

    def find(self, rules: Rules, now_s: float) -> tuple[list[tuple[str, str]], bool]:
        """Return the tenant and name of each such attribute, and whether the searches are complete."""
        self._attributes = {
            key: one for key, one in self._attributes.items() if now_s - one.seen_at_s < KEPT_S
        }
        suspects, steps_left = (
            {key: one for key, one in self._attributes.items() if one.is_suspect},
            STEPS_MAX,
        )
        # The search that is furthest behind goes first.
        for (tenant, name), one in sorted(suspects.items(), key=lambda item: item[1].searched_rows):
            if one.row is not None and not len(rules.active(np.array([one.row], np.int32))):
                one.row = None
            if name not in rules.attributes:
                one.searched_rows = rules.counts.rows
            while one.row is None and one.searched_rows < rules.counts.rows and steps_left:
                steps_left -= 1
                one.row, one.searched_rows = self._search(rules, tenant, name, one.searched_rows)
            if one.row is not None:
                one.tenant = rules.tenant_name(one.row)
            elif one.searched_rows == rules.counts.rows:
                one.tenant = None
        return [(one.tenant, name) for (_, name), one in suspects.items() if one.tenant], steps_left > 0

    def _search(self, rules: Rules, tenant: int, name: str, first: int) -> tuple[int | None, int]:
        """Take one step in search of a tenant's row that needs a number in an attribute.

        Return that row if there is one, and the row at which the search must go on.
        """
        rows, stop = rules.step(first)
        examples = _examples(rules, rows[rules.tenants.of(rows) == tenant], rules.attributes[name]).tolist()
        for row in examples[:DECODED_ROWS_MAX]:
            if _needs_number(rules.catalogue.normal_form(row), name, self._is_readable):
                return row, row
        return None, examples[DECODED_ROWS_MAX] if len(examples) > DECODED_ROWS_MAX else stop


def _examples(rules: Rules, rows: I4, attribute: int) -> I4:
    """Return the first row for each way to test an attribute: the constants' types and the check."""
    columns, (rows, predicates) = rules.catalogue.columns, rules.predicates_of(rows)
    is_own = columns.predicate_attribute[predicates] == attribute
    rows, predicates = rows[is_own], predicates[is_own]
    if not len(rows):
        return np.zeros(0, np.int32)
    kinds = columns.predicate_value_kind[predicates]
    kinds[columns.predicate_kind[predicates] == PredicateKind.TEXT] = ValueKind.TEXT
    is_list = columns.predicate_kind[predicates] == PredicateKind.SET
    lists = predicates[is_list]
    last = columns.predicate_constant_start[lists] + columns.predicate_constant_count[lists] - 1
    kinds[is_list] = columns.constant_kind[last]  # a list is sorted by type, with texts last
    starts = run_starts(rows)
    has_number = np.logical_or.reduceat(kinds == ValueKind.NUMBER, starts)
    has_text = np.logical_or.reduceat(kinds == ValueKind.TEXT, starts)
    rows = rows[starts]
    ways = 4 * check_carriers(columns, rows)[0].astype(np.int64) + 2 * has_number + has_text
    examples: I4 = np.sort(rows[np.unique(ways, return_index=True)[1]])
    return examples


def _needs_number(form: NormalForm, name: str, is_readable: bool) -> bool:
    """Return whether a rule compares an attribute with numbers, and nowhere takes such text in it."""
    kinds: set[ValueKind | None] = set()
    for predicate in form.predicates:
        if predicate.attribute == name:
            kinds.add(predicate.value_kind)
            if predicate.kind is not PredicateKind.RANGE:  # the constants of a range only store a check
                kinds.update(kind for kind, _ in predicate.constants)
    if (check := check_of(form)) is not None:
        kinds.update(
            ValueKind.TEXT if takes_text else ValueKind.NUMBER
            for attribute, takes_text in _readings(check, is_readable)
            if attribute == name
        )
    return ValueKind.NUMBER in kinds and ValueKind.TEXT not in kinds


def _readings(check: Expression, is_readable: bool) -> Iterator[tuple[str, bool]]:
    """Yield each attribute that a check reads as a number or as text, and whether it takes such text."""
    for test, scope in predicates_of(check):
        if isinstance(test, Comparison):
            sides = test.left, test.right
            takes_any = all(isinstance(side, Reference) and not side.as_number for side in sides)
            for one in references(*sides):
                yield full_name(one.path, scope), (one.as_number and is_readable) or takes_any
        elif isinstance(test, Spatial):
            for one in point_references(test):
                yield full_name(one.path, scope), one.as_number and is_readable
        elif isinstance(test, Atom) and test.attribute is not None:
            for constant in test.value if isinstance(test.value, tuple) else (test.value, test.lo, test.hi):
                if type(constant) in (int, float, str):
                    yield full_name((test.attribute,), scope), isinstance(constant, str)
