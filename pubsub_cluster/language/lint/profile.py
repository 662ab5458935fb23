"""Summarises many events, so that expressions can be checked against the data without keeping the events.

The summary has the names of the attributes, and the kinds and first values of the attributes that are wanted.
Its memory is therefore bounded. `mismatches` compares each predicate with those values.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from itertools import islice
from typing import Any, assert_never

from pubsub_cluster.language.cells import Cell
from pubsub_cluster.language.dialects.lambda_filters import OPTIONAL_NAMES
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.expression import (
    WORD_OPERATORS,
    Atom,
    Comparison,
    Expression,
    Is,
    Quantified,
    Reading,
    Reference,
    Spatial,
    full_name,
    paths_of,
    point_references,
    predicates_of,
    references,
    with_full_names,
)
from pubsub_cluster.language.lint.areas import point_finding
from pubsub_cluster.language.lint.findings import UNREAD_CODE, Finding
from pubsub_cluster.language.lint.mismatches import (
    SeenValues,
    constants_of,
    kinds_of,
    missing_finding,
    number_advice,
    numeric_text_finding,
    reading_for,
    value_finding,
)
from pubsub_cluster.language.readings import is_unreadable_text, read
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.text_lexer import cited

NAMES_MAX = 10_000
VALUES_MAX = 64
"""Distinct values kept for each attribute and form of value."""
PREDICATES_MAX, FINDINGS_MAX = 512, 20


def names_in(expression: Expression) -> list[str]:
    """Return the attributes that an expression names, in order."""
    names = (full_name(path, scope) for each, scope in predicates_of(expression) for path in paths_of(each))
    return list(dict.fromkeys(names))


class EventProfile:
    """The attribute names of some events, and the kinds and first values of the `wanted` ones."""

    def __init__(self, wanted: Collection[str], schema: Schema) -> None:
        self.event_count = 0
        self._schema = schema
        self._names: dict[str, None] = {}
        self._several: set[str] = set()
        self._kinds: dict[str, Counter[frozenset[str]]] = {name: Counter() for name in wanted}
        self._values: dict[str, dict[tuple[object, ...], dict[Any, None]]] = {name: {} for name in wanted}
        self._typed = {f"{name}.type": name for name in wanted}  # if they hold GeoJSON
        self._not_points: dict[str, Finding] = {}
        # Many expressions share attributes and predicates. These hold until the next event:
        self._seen_values: dict[tuple[str, bool], SeenValues] = {}
        self._atom_findings: dict[tuple[object, ...], Finding | None] = {}
        self._missing: dict[str, Finding | None] = {}

    def add(self, event: FlatEvent) -> None:
        """Count an event."""
        self.event_count += 1
        self._seen_values, self._atom_findings, self._missing = {}, {}, {}
        if len(self._names) < NAMES_MAX:
            self._names.update(dict.fromkeys(islice(event, NAMES_MAX)))
        for member in event.keys() & self._typed.keys():
            if finding := point_finding(self._typed[member], event[member]):
                self._not_points.setdefault(self._typed[member], finding)
        for name in event.keys() & self._kinds.keys():
            self._kinds[name][kinds_of(event[name])] += 1
            is_cell = type(event[name]) is Cell
            if len(event[name]) > 1 and not is_cell:
                self._several.add(name)
            for at, value in enumerate(event[name]):
                # A few odd texts must not be crowded out by many others.
                readings = (read(one, value) is None for one in (Reading.NUMBER, Reading.TIME))
                form = is_cell and at > 0, type(value), is_unreadable_text(value), *readings
                if len(known := self._values[name].setdefault(form, {})) < VALUES_MAX:
                    known[value] = None

    def kind_counts(self, name: str) -> dict[str, int]:
        """Return how many events have each kind of value in a wanted attribute."""
        counts: Counter[str] = Counter()
        for kinds, count in self._kinds[name].items():
            counts.update(dict.fromkeys(sorted(kinds), count))
        return dict(counts)

    def findings(self, expression: Expression) -> list[Finding]:
        """Return what does not fit the events, in an expression over wanted attributes."""
        found = filter(None, self._findings(expression)) if self.event_count else ()
        return list(dict.fromkeys(islice(found, FINDINGS_MAX)))

    def _findings(self, expression: Expression) -> Iterator[Finding | None]:
        predicates = list(islice(predicates_of(expression), PREDICATES_MAX))
        # A search that has a number fits both text and numbers in its fields.
        either = {one.attribute for one, _ in predicates if isinstance(one, Atom) and one.is_guess}
        for predicate, scope in predicates:
            for name in (full_name(path, scope) for path in paths_of(predicate)):
                if not (self._kinds[name] or name in OPTIONAL_NAMES or self._is_other_sns_form(name)):
                    if name not in self._missing:
                        self._missing[name] = missing_finding(name, self._names)
                    if (finding := self._missing[name]) is None:
                        yield Finding("unknown_attribute", f"no event has a value for {cited(name)}.")
                    elif finding.code != "object_attribute" or isinstance(predicate, Atom | Comparison):
                        yield finding
            if isinstance(predicate, Comparison | Spatial) and (as_text := self._of_text(predicate, scope)):
                yield as_text
                if as_text.code != UNREAD_CODE:  # mere advice must not hide a fault
                    continue
            if isinstance(predicate, Atom) and predicate.attribute is not None:
                if predicate.attribute in either and (
                    predicate.is_guess or predicate.operator in WORD_OPERATORS
                ):
                    continue
                key = predicate, scope, *map(type, constants_of(predicate))  # 1 equals TRUE
                if key not in self._atom_findings:
                    self._atom_findings[key] = self._of_atom(with_full_names(predicate, scope), scope)
                yield self._atom_findings[key]
            elif isinstance(predicate, Comparison):
                terms = [
                    term for term in (predicate.left, predicate.right) if not isinstance(term, Reference)
                ]
                for operand in references(*terms):
                    name = full_name(operand.path, scope)
                    if name in self._several and scope is None and operand.path == (name,):
                        yield Finding(
                            "several_values",
                            f"{cited(name)} is used in arithmetic but has several values. Use ANY for an "
                            "array.",
                        )
            elif isinstance(predicate, Spatial):
                yield self._of_point(predicate, scope)
            elif not isinstance(predicate, Atom | Quantified | Is):
                assert_never(predicate)

    def _seen(self, name: str, by_terms: bool = False) -> SeenValues:
        """Return values of an attribute. Terms do not see the further readings of cells."""
        if (name, by_terms) not in self._seen_values:
            forms = self._values[name].items()
            self._seen_values[name, by_terms] = SeenValues(
                value for (is_further, *_), known in forms if not (by_terms and is_further) for value in known
            )
        return self._seen_values[name, by_terms]

    def _of_text(self, node: Comparison | Spatial, scope: str | None) -> Finding | None:
        names = [full_name(path, scope) for path in paths_of(node)]
        return numeric_text_finding(node, {name: self._seen(name, by_terms=True) for name in names}, scope)

    def _of_point(self, node: Spatial, scope: str | None) -> Finding | None:
        for coordinate in point_references(node):
            name = full_name(coordinate.path, scope)
            if finding := self._not_points.get(name):
                return finding
            is_object = any(each.startswith(f"{name}.") for each in self._names)
            if is_object and not self._kinds[name] and f"{name}.coordinates" not in self._names:
                return Finding(
                    "type_mismatch",
                    f"{cited(name)} holds neither numbers nor a GeoJSON point. Name two numeric attributes "
                    "with POINT(latitude, longitude).",
                )
        return None

    def _is_other_sns_form(self, name: str) -> bool:
        """Return whether a missing name is expected: SNS filters cover both messages and plain bodies."""
        in_body = f"{ENVELOPE}.Message.{name}"
        return name.startswith(f"{ENVELOPE}.") or (
            in_body in self._kinds and any(f"{each}.".startswith(f"{in_body}.") for each in self._names)
        )

    def _of_atom(self, atom: Atom, scope: str | None) -> Finding | None:
        names = [name for name in (atom.attribute, atom.other) if name is not None]
        reading = reading_for(atom, self._schema)
        seen = {name: self._seen(name, by_terms=reading is Reading.NUMBER) for name in names}
        finding, wanted = value_finding(atom, seen, self._schema, scope), kinds_of(constants_of(atom))
        if finding or not wanted or reading is not Reading.PLAIN or self._schema.get(names[0]) is not None:
            return finding
        others = sum(count for kinds, count in self._kinds[names[0]].items() if kinds.isdisjoint(wanted))
        share = f"{others:,} of {self.event_count:,} events"
        message = (
            f"{cited(names[0])} is not a {' or '.join(sorted(wanted))} in {share}; types are not converted."
        )
        return Finding("mixed_types", message + number_advice(atom, seen, scope)) if others else None
