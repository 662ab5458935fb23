"""Tests subscriptions on events with the naive matcher, in one pass."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.expression import And, Expression, Or
from pubsub_cluster.language.lint.findings import CLEAR_CODE, Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.lint.profile import EventProfile, names_in
from pubsub_cluster.language.record import IN_CLEAR_WHEN
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import compile_within_budget, decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.text_form import format_text
from pubsub_cluster.language.values import is_wide
from pubsub_cluster.preview.cost import CostEstimator
from pubsub_cluster.preview.exchanged import ExchangeCounter
from pubsub_cluster.preview.report import Preview
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.decode import event_as_json, flat_events
from pubsub_cluster.protocol.batch.payload import Payload

CONDITIONS_MAX = 32
STEPS_PER_S = 2_000_000
"""Roughly the values that the naive matcher tests in a second."""


class Candidate:
    """A subscription under test, and its counts so far. Raises `CallerError` if it is invalid.

    `expression` is the text or JSON form, encoded as JSON. `is_stored` is as in `Linter.check`.
    """

    def __init__(
        self,
        expression: bytes,
        schema: Schema,
        limits: Limits,
        window: tuple[int | None, int | None] = (None, None),
        is_stored: bool = False,
    ) -> None:
        self.form = compile_within_budget(expression, schema, limits)
        self.findings = Linter(schema).check(self.form, expression, *window, is_stored)
        self.tree = tree = expression_from_any(decoded(expression), limits)
        self.names = names_in(tree)
        self.operands = tree.children[:CONDITIONS_MAX] if isinstance(tree, And | Or) else ()
        self.examples: list[dict[str, Any]] = []
        self.counts = [0] * (1 + len(self.operands))  # of the whole expression, then of each operand
        self._tests = [compile_expression(each, schema) for each in (tree, *self.operands)]
        self._predicate_count = len(self.form.predicates)
        self._exchanged = ExchangeCounter(tree)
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
        return [*self.findings, *profile.findings(self.tree), *self._exchanged.findings(), *clearing]

    def steps(self, longest: int) -> int:
        """Estimate the work of `test`, which cannot be interrupted; `longest` is the longest list."""
        return self._predicate_count * longest

    def test(self, event: FlatEvent) -> bool:
        """Count an event, and return whether it matches."""
        self._exchanged.add(event)
        truths = [test(event) for test in self._tests]
        self.counts = [count + truth for count, truth in zip(self.counts, truths, strict=True)]
        return truths[0]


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
    refused_count, complete, first_error = 0, True, None
    deadline_s = time.monotonic() + time_limit_s
    events = ((one, *pair) for one in payloads for pair in enumerate(flat_events(one, schema, limits)))
    for payload, event_idx, event in events:
        if time.monotonic() >= deadline_s:
            complete = False
            break
        if isinstance(event, EventError):
            refused_count += 1
            first_error = first_error or payload.refused.get(event_idx, event)
            continue
        longest = max(map(len, event.values()), default=0)
        if longest > 1 and any(each.steps(longest) > STEPS_PER_S * time_limit_s for each in candidates):
            complete = False
            continue
        profile.add(event)
        costs.add(event)
        for each in candidates:
            if each.test(event) and len(each.examples) < examples:
                each.examples.append(_example(payload, event_idx))
    refusal = Finding(
        "refused_events", f"{refused_count:,} of the events would be refused. The first: {first_error}"
    )
    return [
        Preview(
            event_count=profile.event_count,
            match_count=each.counts[0],
            refused_count=refused_count,
            complete=complete,
            examples=each.examples,
            conditions=[
                {"text": format_text(operand), "match_count": count}
                for operand, count in zip(each.operands, each.counts[1:], strict=True)
            ],
            attributes={name: profile.kind_counts(name) for name in each.names},
            warnings=(*each.findings_in(profile), *([refusal] if refused_count else [])),
            clauses=len(each.form.clauses or ()),
            cost_ns=round(cost_ns, 2),
        )
        for each, cost_ns in zip(candidates, costs.costs_ns(), strict=True)
    ]


def _example(payload: Payload, event_idx: int) -> dict[str, Any]:
    event: dict[str, Any] = msgspec.json.decode(event_as_json(payload.header, payload.buffers, event_idx))
    times = {one["name"]: one["time"] for one in payload.header.get("columns", ()) if "time" in one}
    for name, kind in payload.header.get("times", times).items():
        if type(value := event.get(name)) is int and not is_wide(value):
            (event[name],) = iso_texts(np.array([value], np.int64), kind)
    return event
