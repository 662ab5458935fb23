"""Seeded rules and batches that cover the language, with the naive matcher's answers."""

from random import Random
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.language.cells import TEXT, TRUTH, Further, Row
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.json_form import expression_from_any
from tests.support import computed, full_searches, mixed_catalogue, searches, times

CELL_RULES = [
    *("hour >= 9", "hour = '09'", "hour != 9", "NOT hour = '9'", "hour IN (7, '10')", "hour LIKE '0*'"),
    *("hour < `until`", "hour = `until`", "hour + 1 > until", "open = TRUE", "open = 'true'", "open > 0"),
]


def full_search(draw: Random) -> dict[str, Any]:
    how = draw.choice([{}, {"stemmed": "english"}, {"match_case": True}])
    search = {"text": full_searches.random_query(draw)[0], "fields": full_searches.FIELDS}
    return {"dialect": "search", "filter": search | how}


def cell_members(draw: Random) -> dict[Any, Any]:
    """Return a row of a CSV file by column, with the further readings of its cells."""
    hour, until, is_open = draw.randrange(7, 12), draw.randrange(7, 12), draw.random() < 0.5
    shown = {"hour": hour, "until": until, "open": str(is_open).lower()}
    return shown | {
        Further("hour", TEXT): f"{hour:02}",
        Further("until", TEXT): str(until),
        Further("open", TRUTH): is_open,
    }


def cell_event(draw: Random) -> dict[str, Any]:
    return Row.of(cell_members(draw)).with_readings()


KINDS = {
    "words": (searches.random_rule, searches.random_offer),
    "searches": (full_search, full_searches.random_article),
    "structure": (computed.expression, computed.event),
    "times": (times.rule, lambda draw: times.event(draw, is_flat=False)),
    "cells": (lambda draw: draw.choice(CELL_RULES), cell_event),
}


class Case(NamedTuple):
    """Subscriptions, and batches with the ids that each of their events matches."""

    items: list[dict[str, Any]]
    batches: list[tuple[Any, list[list[str]]]]

    def check(self, publish: Any) -> None:
        for batch, expected in self.batches:
            found = publish(batch, ids=True)
            assert [found.ids_of(at) for at in range(len(expected))] == expected


def case(seed: int, rules_per_kind: int = 40) -> Case:
    draw = Random(seed)
    rules = [rule(draw) for rule, _ in KINDS.values() for _ in range(rules_per_kind)]
    rules += draw.sample(list(mixed_catalogue.mixed_rules(draw).values()), 2 * rules_per_kind)
    expressions = list(map(expression_from_any, rules))
    tests = list(map(compile_expression, expressions))

    def answers(events: list[dict[str, Any]]) -> list[list[str]]:
        return [
            [f"r{n}" for n, test in enumerate(tests) if test(flat)] for flat in map(flatten_event, events)
        ]

    events = [event(draw) for _, event in KINDS.values() for _ in range(8)]
    events += mixed_catalogue.mixed_events(draw, 8)
    cells = [cell_members(draw) for _ in range(12)]
    columns = {name: np.array([one[name] for one in cells]) for name in cells[0]}
    batches = [
        (events, answers(events)),
        (events[:1], answers(events[:1])),
        (columns, answers(list(map(Row.of, cells)))),
    ]
    return Case([{"id": f"r{n}", "expr": one} for n, one in enumerate(expressions)], batches)
