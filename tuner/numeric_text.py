"""Finds attributes that a tenant's rules compare with numbers, while its events have them as numeric text.

Rules are searched only for attributes that are mostly such text. Rows never change, so a search reads each
row once, in bounded steps. It stops at the first such rule, and goes on once that rule is no longer in force.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, expand_slices
from pubsub_cluster.base.grouping import run_starts
from pubsub_cluster.base.tenants import tenant_of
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
from pubsub_cluster.language.numeric_text import is_numeric_text
from pubsub_cluster.language.predicate import NormalForm, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.rows import check_carriers, first_clauses, is_removed
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.tuner.messages import FindNumericText, NumericTextFound

RECENT_VALUES, RECENT_VALUES_MIN = 32, 16  # by which an attribute is judged
KEPT_S = 2 * 3_600.0  # after its last sampled value; longer than the pause between hourly uploads
ATTRIBUTES_MAX = 4_096  # events that use ids as keys have very many
STEP_ROWS, STEPS_MAX = 16_384, 4  # of one request
DECODED_ROWS_MAX = 48  # of one step


@dataclass(slots=True)
class _Attribute:
    """One tenant's attribute that has had numeric text."""

    text_bits: int = 0  # one for each recent value
    value_count: int = 0
    seen_at_s: float = 0.0
    searched_rows: int = 0
    row: int | None = None  # of a rule that needs a number
    tenant: str | None = None  # set from when such a rule is found until a search ends without one

    @property
    def is_mostly_text(self) -> bool:
        return self.value_count >= RECENT_VALUES_MIN and 2 * self.text_bits.bit_count() > self.value_count

    def add(self, is_text: bool, now_s: float) -> None:
        self.text_bits = (2 * self.text_bits + is_text) % (1 << RECENT_VALUES)
        self.value_count = min(self.value_count + 1, RECENT_VALUES)
        self.seen_at_s = now_s


class NumericText:
    """Follows the types of sampled values, and compares them with the rules."""

    def __init__(self) -> None:
        self._attributes: dict[tuple[int, str], _Attribute] = {}  # by tenant key and name
        self._rules: _Rules | None = None

    @property
    def is_present(self) -> bool:
        """Whether some attribute is mostly numeric text."""
        return any(one.is_mostly_text for one in self._attributes.values())

    def observe(self, events: Iterable[tuple[int, Mapping[str, tuple[Any, ...]]]], now_s: float) -> None:
        """Count the values of events, each given with its tenant key."""
        for tenant, event in events:
            for name, values in event.items():
                if not values:
                    continue
                is_text = is_numeric_text(values[0])
                if is_text or (tenant, name) in self._attributes:
                    self._attributes.setdefault((tenant, name), _Attribute()).add(is_text, now_s)
        if len(self._attributes) > ATTRIBUTES_MAX:
            ranked = sorted(self._attributes.items(), key=lambda one: (one[1].value_count, one[1].seen_at_s))
            self._attributes = dict(ranked[-ATTRIBUTES_MAX:])

    def drop(self, segment: str) -> None:
        """Let go of a catalogue, if it is the one being searched."""
        if self._rules is not None and self._rules.catalogue.name == segment:
            self._rules = None

    def find(self, catalogue: CatalogueReader, request: FindNumericText, now_s: float) -> NumericTextFound:
        """Continue the searches, and return what is known."""
        self._attributes = {
            key: one for key, one in self._attributes.items() if now_s - one.seen_at_s < KEPT_S
        }
        if self._rules is None or self._rules.catalogue is not catalogue:  # a compaction renumbers rows
            self._rules = _Rules(catalogue)
            for one in self._attributes.values():
                one.searched_rows, one.row = 0, None
        rules, steps_left = self._rules, STEPS_MAX
        rules.follow(request)
        suspects = {key: one for key, one in self._attributes.items() if one.is_mostly_text}
        # The search that is furthest behind goes first.
        for (tenant, name), one in sorted(suspects.items(), key=lambda item: item[1].searched_rows):
            if one.row is not None and not len(rules.in_force(np.array([one.row], np.int32))):
                one.row = None
            if name not in rules.attributes:
                one.searched_rows = rules.counts.rows
            while one.row is None and one.searched_rows < rules.counts.rows and steps_left:
                steps_left -= 1
                stop = min(one.searched_rows + STEP_ROWS, rules.counts.rows)
                one.row, one.searched_rows = rules.needing_number(tenant, name, one.searched_rows, stop)
            if one.row is not None:
                one.tenant = tenant_of(catalogue.subscription_id(one.row))
            elif one.searched_rows == rules.counts.rows:
                one.tenant = None
        found = sorted((one.tenant, name) for (_, name), one in suspects.items() if one.tenant is not None)
        return NumericTextFound(found, is_complete=steps_left > 0)


class _Rules:
    """A catalogue as of the last request."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.catalogue = catalogue
        self.attributes: dict[str, int] = {}
        self._tenants = RowTenants(catalogue)

    def follow(self, request: FindNumericText) -> None:
        self._request, self.counts = request, CatalogueCounts(*request.counts)
        self._tenants.follow(self.counts.owners)
        for number in range(len(self.attributes), self.counts.attributes):
            self.attributes[self.catalogue.attribute_name(number)] = number

    def in_force(self, rows: I4) -> I4:
        """Return the rows that are not removed, paused or expired."""
        columns, windows = self.catalogue.columns, self.counts.windows
        rows = rows[~is_removed(columns, rows, self._request.version)]
        if windows:
            at = np.minimum(columns.window_row[:windows].searchsorted(rows), windows - 1)
            has_time = np.maximum(columns.window_from[at], self._request.now_us) < columns.window_until[at]
            rows = rows[(columns.window_row[at] != rows) | has_time]
        return rows

    def needing_number(self, tenant: int, name: str, first: int, stop: int) -> tuple[int | None, int]:
        """Look in [first, stop) for a tenant's row that needs a number in an attribute.

        Return that row if there is one, and the row at which the search must go on.
        """
        rows = self.in_force(np.arange(first, stop, dtype=np.int32))
        examples = self._examples(rows[self._tenants.of(rows) == tenant], self.attributes[name]).tolist()
        for row in examples[:DECODED_ROWS_MAX]:
            if _needs_number(self.catalogue.normal_form(row), name):
                return row, row
        return None, examples[DECODED_ROWS_MAX] if len(examples) > DECODED_ROWS_MAX else stop

    def _examples(self, rows: I4, attribute: int) -> I4:
        """Return the first row for each way to test an attribute: the constants' types and the check."""
        columns = self.catalogue.columns
        start = columns.literal_start[first_clauses(columns, rows)].astype(np.int64)
        size = columns.literal_start[first_clauses(columns, rows + 1)] - start
        predicates = columns.literal[expand_slices(start, size)] >> 1  # negative for a connective
        is_own = (predicates >= 0) & (columns.predicate_attribute[np.maximum(predicates, 0)] == attribute)
        rows, predicates = rows.repeat(size)[is_own], predicates[is_own]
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


def _needs_number(form: NormalForm, name: str) -> bool:
    """Return whether a rule compares an attribute with numbers, and nowhere expects text in it."""
    kinds: set[ValueKind | None] = set()
    for predicate in form.predicates:
        if predicate.attribute == name:
            kinds.add(predicate.value_kind)
            if predicate.kind is not PredicateKind.RANGE:  # the constants of a range only store a check
                kinds.update(kind for kind, _ in predicate.constants)
    if (check := check_of(form)) is not None:
        kinds.update(
            ValueKind.TEXT if takes_text else ValueKind.NUMBER
            for attribute, takes_text in _readings(check)
            if attribute == name
        )
    return ValueKind.NUMBER in kinds and ValueKind.TEXT not in kinds


def _readings(check: Expression) -> Iterator[tuple[str, bool]]:
    """Yield each attribute that a check reads as a number or as text, and whether it takes text there."""
    for test, scope in predicates_of(check):
        if isinstance(test, Comparison):
            sides = test.left, test.right
            takes_any = all(isinstance(side, Reference) and not side.as_number for side in sides)
            for one in references(*sides):
                yield full_name(one.path, scope), one.as_number or takes_any
        elif isinstance(test, Spatial):
            for one in point_references(test):
                yield full_name(one.path, scope), one.as_number
        elif isinstance(test, Atom) and test.attribute is not None:
            for constant in test.value if isinstance(test.value, tuple) else (test.value, test.lo, test.hi):
                if type(constant) in (int, float, str):
                    yield full_name((test.attribute,), scope), isinstance(constant, str)
