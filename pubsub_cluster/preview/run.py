"""Tests subscriptions on events without kernels, in one pass."""

import time
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Any

import msgspec

from pubsub_cluster.base.budget import Budget
from pubsub_cluster.base.deadline import OutOfTime, TimeLimit
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.expression import And, Expression, Or
from pubsub_cluster.language.form_set import EVENTS_AT_ONCE, FormSet, members
from pubsub_cluster.language.lint.findings import CLEAR_CODE, Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.lint.profile import EventProfile, names_in
from pubsub_cluster.language.record import IN_CLEAR_WHEN
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.text_form import format_text
from pubsub_cluster.preview.cost import CostEstimator
from pubsub_cluster.preview.exchanged import ExchangeCounter, Points
from pubsub_cluster.preview.report import Preview
from pubsub_cluster.protocol.batch.decode import event_as_json, flat_events
from pubsub_cluster.protocol.batch.payload import Payload

CONDITIONS_MAX = 32
STEPS_PER_S = 2_000_000
"""Roughly the values that the naive matcher tests in a second."""
GROUP_GROWTH, GROUP_SIZE_BYTES_MAX = 32, 8 << 20
"""Events are tested in groups: each has at most so many times the events before it, and so many bytes."""
GRACE = 0.1
"""The share of the time limit for which the events that were read in time may still be tested."""


class Candidate:
    """A subscription under test. Raises `CallerError` if it is invalid.

    `expression` is the text or JSON form, encoded as JSON. `is_stored` is as in `Linter.check`.
    Candidates of one schema may share a `linter`.
    """

    def __init__(
        self,
        expression: bytes,
        schema: Schema,
        limits: Limits,
        window: tuple[int | None, int | None] = (None, None),
        is_stored: bool = False,
        linter: Linter | None = None,
    ) -> None:
        budget = Budget(limits).context()
        self.tree = tree = budget.run(expression_from_any, decoded(expression), limits, schema)
        self.form = budget.run(normalise, tree, schema, limits)
        self.findings = (linter or Linter(schema)).check(self.form, expression, *window, is_stored)
        self.names = names_in(tree)
        self.operands = tree.children[:CONDITIONS_MAX] if isinstance(tree, And | Or) else ()
        self.exchanged = ExchangeCounter(tree)
        self.conditions: list[Expression] = []

    def add_condition(self, clear_when: bytes, limits: Limits) -> None:
        """Have a valid ``clear_when`` compared with the events too."""
        self.conditions.append(expression_from_any(decoded(clear_when), limits))

    def findings_in(self, profile: EventProfile) -> list[Finding]:
        """Return all findings, including those that need events."""
        clearing = [
            Finding(CLEAR_CODE, IN_CLEAR_WHEN + text)
            for one in self.conditions
            for _, text in profile.findings(one)
        ]
        return [*self.findings, *profile.findings(self.tree), *self.exchanged.findings(), *clearing]

    def steps(self, longest: int) -> int:
        """Estimate the work of testing one event naively; `longest` is the longest list."""
        return len(self.form.predicates) * longest


class _Tally:
    """Counts the matches of candidates and of their operands, a group of events at a time."""

    def __init__(
        self, candidates: Sequence[Candidate], schema: Schema, limits: Limits, examples: int
    ) -> None:
        self._forms, self._examples_max = FormSet(), examples
        self._counters = [each.exchanged for each in candidates if each.exchanged.places]
        self._operand_keys: dict[str, int] = {}  # by text, because trees take 1 and TRUE for equal
        self._operands = [[format_text(one) for one in each.operands] for each in candidates]
        for key, each in enumerate(candidates):
            self._forms.add(key, each.form)
            for text, operand in zip(self._operands[key], each.operands, strict=True):
                if text not in self._operand_keys:
                    self._operand_keys[text] = len(candidates) + len(self._operand_keys)
                    self._forms.add(self._operand_keys[text], normalise(operand, schema, limits))
        self.match_counts = [0] * (len(candidates) + len(self._operand_keys))
        self.examples: list[list[dict[str, Any]]] = [[] for _ in candidates]

    def add(self, events: Sequence[FlatEvent], origins: Sequence[tuple[Payload, int]]) -> None:
        """Count events; if this raises `OutOfTime`, none of them has been counted."""
        matches, points = self._forms.matches(events), Points(events)
        exchanged = [counter.count_in(points) for counter in self._counters]
        for counter, count in zip(self._counters, exchanged, strict=True):
            counter.add(count)
        for key, holders in matches.items():
            self.match_counts[key] += holders.bit_count()
            if key < len(self.examples):
                wanted = islice(members(holders), max(self._examples_max - len(self.examples[key]), 0))
                self.examples[key] += [_example(*origins[at]) for at in wanted]

    def conditions(self, key: int) -> list[dict[str, Any]]:
        """Return `Preview.conditions` of a candidate."""
        counts, keys = self.match_counts, self._operand_keys
        return [{"text": text, "match_count": counts[keys[text]]} for text in self._operands[key]]


def preview(
    expression: bytes,
    payloads: Iterable[Payload],
    schema: Schema,
    limits: Limits,
    examples: int,
    time_limit_s: float,
) -> Preview:
    """Preview one JSON-encoded expression; raises `CallerError` if it is invalid."""
    return preview_all(
        [Candidate(expression, schema, limits)], payloads, schema, limits, examples, time_limit_s
    )[0]


def preview_all(
    candidates: Sequence[Candidate],
    payloads: Iterable[Payload],
    schema: Schema,
    limits: Limits,
    examples: int,
    time_limit_s: float,
) -> list[Preview]:
    """Test all candidates on the same events, until those or the time run out."""
    names = {
        name for each in candidates for own in (each.names, *map(names_in, each.conditions)) for name in own
    }
    profile = EventProfile(names, schema)
    costs = CostEstimator([each.form for each in candidates], limits)
    tally = _Tally(candidates, schema, limits, examples)
    largest = max(candidates, key=lambda each: each.steps(1))
    refused_count, complete, first_error = 0, True, None
    deadline_s = time.monotonic() + time_limit_s
    group: list[FlatEvent] = []
    origins: list[tuple[Payload, int]] = []

    def test_group() -> int:
        """Return how many events the next group may have, to end in time at the speed of this one."""
        started_s = time.monotonic()
        with TimeLimit(deadline_s + GRACE * time_limit_s):
            tally.add(group, origins)
        for event in group:
            profile.add(event)
            costs.add(event)
        now_s = time.monotonic()
        affordable = len(group) * (deadline_s - now_s) / max(now_s - started_s, 1e-9)
        group.clear()
        origins.clear()
        return int(min(EVENTS_AT_ONCE, GROUP_GROWTH * profile.event_count, max(1, affordable / 2)))

    room, size_bytes = 1, 0
    events = ((one, *pair) for one in payloads for pair in enumerate(flat_events(one, schema, limits)))
    try:
        for payload, event_idx, event in events:
            if time.monotonic() >= deadline_s:
                complete = False
                break
            size_bytes += 0 if event_idx else payload.size_bytes
            if isinstance(event, EventError):
                refused_count += 1
                first_error = first_error or payload.refused.get(event_idx, event)
                continue
            longest = max(map(len, event.values()), default=0)
            if longest > 1 and largest.steps(longest) > STEPS_PER_S * time_limit_s:
                complete = False
                continue
            group.append(event)
            origins.append((payload, event_idx))
            if len(group) >= room or size_bytes > GROUP_SIZE_BYTES_MAX:
                room, size_bytes = test_group(), 0
        if group:
            test_group()
    except OutOfTime:
        complete = False
    refusal = Finding(
        "refused_events", f"{refused_count:,} of the events would be refused. The first: {first_error}"
    )
    return [
        Preview(
            event_count=profile.event_count,
            match_count=tally.match_counts[key],
            refused_count=refused_count,
            complete=complete,
            examples=tally.examples[key],
            conditions=tally.conditions(key),
            attributes={name: profile.kind_counts(name) for name in each.names},
            warnings=(*each.findings_in(profile), *([refusal] if refused_count else [])),
            clauses=len(each.form.clauses or ()),
            cost_ns=round(cost_ns, 2),
        )
        for key, (each, cost_ns) in enumerate(zip(candidates, costs.costs_ns(), strict=True))
    ]


def _example(payload: Payload, event_idx: int) -> dict[str, Any]:
    event: dict[str, Any] = msgspec.json.decode(event_as_json(payload.header, payload.buffers, event_idx))
    return event
