"""Finds attributes that a tenant's rules need as numbers, while its events have them as text with a digit.

An equality takes no such text, and an order or arithmetic only that which spells a number.

Rules are searched only for attributes that have had such text several times. A search compares them with the
last events that had it, and stops once enough of those concern a rule. Later events get their own search.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.grouping import run_starts
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.health.feeds.kept_events import EVENTS_MAX, KeptEvents, digest
from pubsub_cluster.health.feeds.rules import DECODED_ROWS_MAX, KEPT_S, STEP_ROWS, STEPS_MAX, Rules
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.expression import (
    Atom,
    Comparison,
    Expression,
    Reading,
    Spatial,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.lint.mismatches import constants_of, numeric_operands
from pubsub_cluster.language.predicate import KIND_OF_READING, NormalForm, PredicateKind, ValueKind
from pubsub_cluster.language.readings import (
    hidden_name,
    is_numeric_text,
    is_unreadable_text,
    readings_tested,
)
from pubsub_cluster.language.reference.normal_form import typed
from pubsub_cluster.shm.catalogue.codec import event_attributes
from pubsub_cluster.shm.catalogue.rows import check_pseudo_predicates

RECENT_VALUES, TEXTS_MIN = 256, 4  # an attribute is judged by these, so that one stray value does not count
ATTRIBUTES_MAX = 4_096  # events that use ids as keys have very many
RECENT_TEXTS = 1_024  # of which `TEXTS_MIN` must concern a rule; one device may be rare among the others
PAUSE_ROWS = STEP_ROWS // 4  # between two searches, one request passes for so many rules


@dataclass(slots=True)
class _Attribute:
    """One tenant's attribute that has had such text."""

    text_bits: int = 0  # one for each recent value
    seen_at_s: float = 0.0  # the last such text
    events: deque[I8 | None] = field(
        default_factory=lambda: deque(maxlen=EVENTS_MAX)
    )  # with it, newest first
    new_count: int = 0  # of those, since the search began
    searched_events: list[I8 | None] = field(default_factory=list)
    concerned_bits: int = 0  # one for each event of this search and the earlier ones
    idle_count: int = 0  # of requests since the search ended
    searched_rows: int = 0
    first_row: int = INT64_MAX  # that needs a number in any event; later searches begin there
    row: int | None = None  # of a rule that needs a number
    tenant: str | None = None  # set from when such a rule is found until a search ends without one

    @property
    def is_suspect(self) -> bool:
        return self.text_bits.bit_count() >= TEXTS_MIN

    @property
    def has_enough(self) -> bool:
        """Whether this search need not go on."""
        return (self.concerned_bits % (1 << len(self.searched_events))).bit_count() >= TEXTS_MIN

    def add(self, is_text: bool) -> None:
        self.text_bits = (2 * self.text_bits + is_text) % (1 << RECENT_VALUES)

    def keep(self, event: I8 | None, now_s: float) -> None:
        self.events.appendleft(event)
        self.new_count, self.seen_at_s = min(self.new_count + 1, EVENTS_MAX), now_s

    def begin_search(self) -> None:
        self.concerned_bits = (self.concerned_bits << self.new_count) % (1 << RECENT_TEXTS)
        self.searched_events = list(self.events)
        self.searched_rows, self.new_count, self.idle_count = min(self.searched_rows, self.first_row), 0, 0

    def forget_rows(self) -> None:
        self.row, self.first_row, self.concerned_bits, self.searched_rows = None, INT64_MAX, 0, 0
        self.begin_search()


class NumericText:
    """Follows one kind of text in sampled values: that which spells a number, or that which does not."""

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
            texts = {name for name, values in event.items() if values and is_such_text(values[0])}
            kept = digest(event) if texts else None
            for name, values in event.items():
                if name in texts:
                    self._attributes.setdefault((tenant, name), _Attribute()).keep(kept, now_s)
                if values and (one := self._attributes.get((tenant, name))):
                    one.add(name in texts)
        if len(self._attributes) > ATTRIBUTES_MAX:
            ranked = sorted(self._attributes.items(), key=lambda one: (one[1].is_suspect, one[1].seen_at_s))
            self._attributes = dict(ranked[-ATTRIBUTES_MAX:])

    def forget_rows(self) -> None:
        """Begin the searches of the rules again."""
        for one in self._attributes.values():
            one.forget_rows()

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
                one.forget_rows()
            elif not one.searched_events or (
                one.new_count and one.idle_count > rules.counts.rows // PAUSE_ROWS
            ):
                one.begin_search()
            if name not in rules.attributes:
                one.searched_rows = rules.counts.rows
            while not one.has_enough and one.searched_rows < rules.counts.rows and steps_left:
                steps_left -= 1
                self._search(rules, tenant, name, one)
            has_ended = one.has_enough or one.searched_rows == rules.counts.rows
            one.idle_count += has_ended
            if one.row is not None and one.concerned_bits.bit_count() >= TEXTS_MIN:
                one.tenant = rules.tenant_name(one.row)
            elif has_ended:
                one.tenant = None
        return [(one.tenant, name) for (_, name), one in suspects.items() if one.tenant], steps_left > 0

    def _search(self, rules: Rules, tenant: int, name: str, one: _Attribute) -> None:
        """Take one step in search of a tenant's rows that need a number in the attribute of some events."""
        rows, one.searched_rows = rules.step(one.searched_rows)
        rows, ways = _ways(rules, rows[rules.tenants.of(rows) == tenant], name)
        _, first, way_idx = np.unique(ways, return_index=True, return_inverse=True)
        is_needy = np.zeros(len(first), np.bool_)
        for count, at in enumerate(first.argsort().tolist()):
            if count == DECODED_ROWS_MAX:
                one.searched_rows = rows.item(first[at])
                break
            is_needy[at] = _needs_number(
                rules.catalogue.normal_form(rows.item(first[at])), name, self._is_readable
            )
        if not len(rows := rows[is_needy[way_idx] & (rows < one.searched_rows)]):
            return
        one.first_row = min(one.first_row, rows.item(0))
        events = KeptEvents(name, one.searched_events)
        for count, row in enumerate(events.narrowed(rules, rows).tolist()):
            if count == DECODED_ROWS_MAX or one.has_enough:
                one.searched_rows = row
                break
            if concerned := events.concerned(expression_of(rules.catalogue.normal_form(row))):
                one.row, one.concerned_bits = row, one.concerned_bits | concerned


def _ways(rules: Rules, rows: I4, name: str) -> tuple[I4, I8]:
    """Return the rows that test an attribute, and a number for how: the constants' types and the check."""
    columns, (rows, predicates) = rules.catalogue.columns, rules.predicates_of(rows)
    is_own = event_attributes(columns, predicates) == rules.attributes[name]
    rows, predicates = rows[is_own], predicates[is_own]
    if not len(rows):
        return rows, predicates
    kinds = columns.predicate_value_kind[predicates]
    kinds[columns.predicate_kind[predicates] == PredicateKind.TEXT] = ValueKind.TEXT
    is_list = columns.predicate_kind[predicates] == PredicateKind.SET
    lists = predicates[is_list]
    last = columns.predicate_constant_start[lists] + columns.predicate_constant_count[lists] - 1
    kinds[is_list] = columns.constant_kind[last]  # a list is sorted by type, with texts last
    for reading, kind in KIND_OF_READING.items():
        if (hidden := rules.attributes.get(hidden_name(reading, name))) is not None:
            kinds[columns.predicate_attribute[predicates] == hidden] = kind
    starts = run_starts(rows)
    kind_bits = np.bitwise_or.reduceat(1 << kinds.astype(np.int64), starts)
    rows = rows[starts]
    return rows, check_pseudo_predicates(columns, rows)[0].astype(np.int64) << max(ValueKind) + 1 | kind_bits


def _needs_number(form: NormalForm, name: str, is_readable: bool) -> bool:
    """Return whether a rule compares an attribute with numbers, and nowhere takes such text in it."""
    kinds: set[ValueKind | None] = set()
    for predicate in form.predicates:
        if predicate.attribute == name:
            kinds.add(predicate.value_kind)
            if predicate.kind is not PredicateKind.RANGE:  # the constants of a range only store a check
                kinds.update(kind for kind, _ in predicate.constants)
    if (check := check_of(form)) is not None:
        kinds.update(kind for attribute, kind in _kinds_tested(check) if attribute == name)
    kinds -= {None, ValueKind.BOOLEAN}
    return bool(kinds) and kinds <= (
        {ValueKind.NUMBER} if is_readable else {ValueKind.NUMBER, ValueKind.NUMERIC}
    )


def _kinds_tested(check: Expression) -> Iterator[tuple[str, ValueKind]]:
    """Yield each attribute that a check reads as a number, as a time or as text."""
    for test, scope in predicates_of(check):
        if isinstance(test, Comparison | Spatial):
            operands = numeric_operands(test)
            for one in operands:
                yield full_name(one.path, scope), ValueKind.NUMERIC if one.as_number else ValueKind.NUMBER
            if not operands:
                yield from ((full_name(path, scope), ValueKind.TEXT) for path in paths_of(test))
        elif isinstance(test, Atom) and test.attribute is not None:
            name = full_name((test.attribute,), scope)
            for reading in readings_tested(test):
                if reading is not Reading.PLAIN:
                    yield name, KIND_OF_READING[reading]
                else:
                    yield from ((name, typed(one)[0]) for one in constants_of(test))
