"""Explains why subscriptions matched nothing in a run of ``match``, if their events show a likely cause."""

from __future__ import annotations

from collections.abc import Container, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.lint.profile import EventProfile, names_in
from pubsub_cluster.readers import Block
from pubsub_cluster.readers.reader import with_lines
from pubsub_cluster.sigma_rules.detection.event_form import EventForm
from pubsub_cluster.sigma_rules.detection.rules import RuleBook

EVENTS_MAX, RULES_MAX, SIZE_BYTES_MAX = 100, 20, 1 << 16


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

    def causes(self, book: RuleBook, form: EventForm, matched: Container[str]) -> Iterator[str]:
        """Yield a message for each distinct cause; `matched` has the ids of the other rules."""
        pairs = zip(book.rules, book.expressions, strict=True)
        idle = dict(islice(((rule.id, tree) for rule, tree in pairs if rule.id not in matched), RULES_MAX))
        profile = EventProfile({name for tree in idle.values() for name in names_in(tree)}, book.schema)
        for line in self._lines if idle else ():
            with suppress(EventError):  # reported while matching
                if (event := form.flat(line)) is not None:
                    profile.add(dict(form.values(event)))
        reported = set()
        for name, tree in idle.items():
            for finding in profile.findings(tree):
                # Beside rules that match, a rule for another kind of event is normal.
                is_normal = matched and finding.code == "unknown_attribute" and "?" not in finding.message
                if finding not in reported and not is_normal and finding.code != "timestamp_unit":
                    reported.add(finding)
                    yield f"{name} never matched. At the start of the input, {finding}"
                    break
