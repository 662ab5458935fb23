"""Retained events: blocks against the naive matcher, the store against its bounds, the vectors."""

from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster import search
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.expression import Atom, Expression, Operator
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.reference.normal_form import form_holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.protocol.batch import decode_payload, payload_from_dicts
from pubsub_cluster.workers.retained.columns import block_of, joined, selected
from pubsub_cluster.workers.retained.query import events_of
from tests.support.naive_retained import NaiveRetained
from tests.support.retained_vectors import VECTORS, run_retained
from tests.support.scale import scaled
from tests.support.strategies import NAMES, events, expressions, schemas


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["id"])
def test_naive_matcher_passes_the_retained_vectors(vector: dict[str, Any]) -> None:
    naive = NaiveRetained()

    class Naive:
        def publish(self, events: list[Any], at: int, valid_until: int | None) -> list[Any]:
            return naive.publish(events, at, valid_until)

        def subscribe(self, step: dict[str, Any]) -> list[int]:
            window = step.get("valid_from"), step.get("valid_until")
            return [e["n"] for e in naive.subscribe(step["id"], expression_from_json(step["expr"]), *window)]

        def update(self, step: dict[str, Any]) -> None:
            naive.matcher.update(step["id"], expression_from_json(step["expr"]))

        def unsubscribe(self, step: dict[str, Any]) -> None:
            naive.matcher.unsubscribe(step["id"])

    run_retained(vector, Naive())


def _matching(form: NormalForm, given: list[Any], parts: int, schema: Schema) -> list[int]:
    """Evaluate over events that came in `parts` batches; those at odd places are thinned out."""
    blocks = []
    for part in range(parts):
        payload = payload_from_dicts(given[part::parts])
        blocks.append(block_of(decode_payload(payload.header, payload.buffers, schema, DEFAULT_LIMITS)))
    order = [number for part in range(parts) for number in range(part, len(given), parts)]
    block = joined(blocks)
    every = [order[event] for event in events_of(block, form)]
    kept = np.array([number % 2 == 0 for number in order], np.bool_)
    thin = [order[np.flatnonzero(kept)[event]] for event in events_of(selected(block, kept), form)]
    assert thin == [number for number in every if number % 2 == 0]
    return sorted(every)


def test_a_phrase_is_found_in_each_field_of_a_search() -> None:
    form = normalise(search("red", ["a", "b"]).expression)
    assert _matching(form, [{"a": "red"}, {"b": "red"}, {"c": "red"}], 1, EMPTY_SCHEMA) == [0, 1]


@settings(max_examples=scaled(60))
@given(st.data())
def test_block_agrees_with_the_naive_matcher(data: st.DataObject) -> None:
    schema = data.draw(st.one_of(st.just(EMPTY_SCHEMA), schemas()))
    expression: Expression = data.draw(expressions(schema))
    given_events = data.draw(st.lists(events(schema), min_size=1, max_size=12))
    form = normalise(expression, schema, DEFAULT_LIMITS)
    flat = [flatten_event(event, schema) for event in given_events]
    expected = [number for number, values in enumerate(flat) if holds(expression, values, schema)]
    assert expected == [number for number, values in enumerate(flat) if form_holds(form, values)]
    parts = data.draw(st.integers(1, min(3, len(given_events))))
    assert _matching(form, given_events, parts, schema) == expected


@settings(max_examples=scaled(30))
@given(st.lists(events(), min_size=1, max_size=8), st.sampled_from(["=", "!="]))
def test_two_attributes_are_compared_without_case(given_events: list[Any], operator: str) -> None:
    atom = Atom(NAMES[0], Operator(operator), other=NAMES[1], ignore_case=True)
    form = normalise(atom, EMPTY_SCHEMA, DEFAULT_LIMITS)
    flat = [flatten_event(event) for event in given_events]
    expected = [number for number, values in enumerate(flat) if holds(atom, values)]
    assert expected == [number for number, values in enumerate(flat) if form_holds(form, values)]
    assert _matching(form, given_events, 1, EMPTY_SCHEMA) == expected
