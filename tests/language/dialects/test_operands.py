"""A filter in a dialect as an operand of `and`, `or` and `not`."""

import json
import math
from random import Random

import pytest

from pubsub_cluster import Engine, LimitError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.gateway.console.expression_text import editable, parse
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.syntax.json_form import expression_from_json
from tests.support.random_filters import random_document, random_pattern, random_properties, random_selector

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

NATIVE = {"attr": "a", "op": "=", "value": 1}


def sql(text):
    return in_dialect(text, "sql")


def random_combination(rng, depth=2):
    if depth and rng.random() < 0.8:
        connective = rng.choice(("and", "or", "not"))
        operands = [random_combination(rng, depth - 1) for _ in range(2)]
        return {connective: operands[0] if connective == "not" else operands}
    pattern = json.loads(random_pattern(rng))
    return rng.choice((NATIVE, sql(random_selector(rng)), in_dialect(pattern, "eventbridge")))


def truth(expression, event):
    """Combine the answers that the operands give by themselves."""
    if "not" in expression:
        return not truth(expression["not"], event)
    for connective, combine in (("and", all), ("or", any)):
        if connective in expression:
            return combine(truth(one, event) for one in expression[connective])
    return holds(expression_from_json(expression), flatten_event(event))


@pytest.mark.long
def test_combined_filters_match_as_their_operands_do_and_are_stored_as_written(interpreted):
    rng = Random(25)
    rules = {f"r{number}": random_combination(rng) for number in range(80)}
    rules["plain conjunction"] = {"and": [NATIVE, sql("b = 2")]}
    events = [make(rng) for make in (random_document, random_properties) for _ in range(15)]
    events.append({"a": 1, "b": 2})
    engine = Engine()
    for id, rule in rules.items():
        engine.subscribe(rule, id=id)
    assert {one.id: one.expression for one in engine.subscriptions()} == rules
    expected = [[id for id, rule in rules.items() if truth(rule, event)] for event in events]
    assert [engine.match(event) for event in events] == expected
    assert [id for id in rules if engine.explain(id, events[-1])] == expected[-1]
    engine.rebuild()
    assert [engine.match(event) for event in events] == expected


def test_an_infinity_may_stand_beside_a_filter():
    engine = Engine()
    engine.subscribe({"and": [{"attr": "a", "op": "<", "value": math.inf}, sql("b = 2")]}, id="x")
    assert engine.match({"a": 1, "b": 2}) == ["x"]


def test_filters_count_towards_the_limits_of_the_whole_expression():
    three_nodes = sql("a = 1 AND b = 2")
    limits = Limits(nodes_per_subscription_max=7, nesting_depth_max=2)
    expression_from_json({"or": [three_nodes] * 2}, limits)
    for too_much in ({"or": [three_nodes] * 3}, {"not": {"not": three_nodes}}):
        with pytest.raises(LimitError):
            expression_from_json(too_much, limits)


def test_an_operand_gets_the_warnings_of_its_dialect():
    doubtful = sql("city = Berlin")
    assert lint(doubtful)
    assert lint({"or": [NATIVE, doubtful]}) == lint(doubtful)


def test_the_console_edits_an_expression_without_losing_its_filters():
    expression = {"not": sql("a LIKE 'x%'")}
    assert parse(**editable(expression, DEFAULT_LIMITS)) == expression
