"""Explains why subscriptions matched nothing, or compared dates wrongly, in a run of ``match``."""

import re
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.file_matching.event_form import EventForm
from pubsub_cluster.file_matching.rules import RuleBook
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.expression import Atom, Expression, Reading, predicates_of, with_full_names
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.lint.mismatches import is_local_date, reading_for
from pubsub_cluster.language.lint.profile import EventProfile, names_in
from pubsub_cluster.language.readings import read
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.readers import Block
from pubsub_cluster.readers.reader import with_lines

EVENTS_MAX, RULES_MAX, SIZE_BYTES_MAX = 100, 20, 1 << 16
DATE_RULES_MAX = 200
_TIMES = Reading.TIME, Reading.DATE
_YEAR = re.compile(rb"\d\d")


class IdleRules:
    """Keeps the first events of a run, to compare them with the first rules that never matched."""

    def __init__(self) -> None:
        self._lines: list[bytes] = []
        self._events_left, self._bytes_left = EVENTS_MAX, SIZE_BYTES_MAX

    def add(self, block: Block) -> None:
        """Keep events of a block while there is room."""
        if self._events_left and block.table is not None:
            block = with_lines(replace(block, table=block.table[: self._events_left]))
        for line in block.lines[: self._events_left]:
            self._events_left -= 1
            if len(line) <= self._bytes_left:
                self._bytes_left -= len(line)
                self._lines.append(line)

    def misread_dates(self, book: RuleBook, form: EventForm) -> Iterator[str]:
        """Yield a message for each attribute whose dates a rule cannot read, or compares wrongly."""
        for name, finding in _date_findings(book, _events(form, filter(_YEAR.search, self._lines))):
            yield f"{name} misreads dates: {finding}"

    def causes(self, book: RuleBook, form: EventForm, matched: Container[str]) -> Iterator[str]:
        """Yield a message for each distinct cause; `matched` has the ids of the other rules."""
        pairs = zip(book.rules, book.expressions, strict=True)
        idle = dict(islice(((rule.id, tree) for rule, tree in pairs if rule.id not in matched), RULES_MAX))
        profile = EventProfile({name for tree in idle.values() for name in names_in(tree)}, book.schema)
        events = _events(form, self._lines if idle else ())
        for event in events:
            profile.add(event)
        seen = {name for event in events for name in event}
        folded = {name.casefold() for name in seen}
        reported = set()
        for name, tree in idle.items():
            if any(each not in seen and each.casefold() in folded for each in names_in(tree)):
                continue  # the reader gives one note for all names in another case
            for finding in profile.findings(tree):
                # Beside rules that match, a rule for another kind of event is normal.
                is_normal = matched and finding.code == "unknown_attribute" and "?" not in finding.message
                is_told = finding.code in ("timestamp_unit", "date_format")
                if finding not in reported and not is_normal and not is_told:
                    reported.add(finding)
                    yield f"{name} never matched. At the start of the input, {finding}"
                    break


def _events(form: EventForm, lines: Iterable[bytes]) -> list[FlatEvent]:
    events = []
    for line in lines:
        with suppress(EventError):  # reported while matching
            if (event := form.flat(line)) is not None:
                events.append(dict(form.values(event)))
    return events


def _date_findings(book: RuleBook, events: list[FlatEvent]) -> Iterator[tuple[str, Finding]]:
    """Name the first rule that misreads each attribute with dates; it may have matched other events."""
    pairs = [(name, value) for event in events for name, values in event.items() for value in values]
    dated = {name for name, value in pairs if is_local_date(value)}
    undated = {name for name, _ in pairs} - {name for name, value in pairs if read(Reading.TIME, value)}
    tries_left = DATE_RULES_MAX
    for rule, tree in zip(book.rules, book.expressions, strict=True):
        if not tries_left:
            return
        if (dated and not dated.isdisjoint(names_in(tree))) or _needs_times(tree, undated, book.schema):
            tries_left -= 1
            profile = EventProfile(names := names_in(tree), book.schema)
            for event in events:
                profile.add(event)
            if found := [each for each in profile.findings(tree) if each.code == "date_format"]:
                dated.difference_update(names)
                undated.difference_update(names)
                yield rule.id, found[0]


def _needs_times(tree: Expression, names: Container[str | None], schema: Schema) -> bool:
    """Return whether a rule compares one of some attributes with a date or time."""
    atoms = (with_full_names(one, scope) for one, scope in predicates_of(tree) if isinstance(one, Atom))
    return any(one.attribute in names and reading_for(one, schema) in _TIMES for one in atoms)
