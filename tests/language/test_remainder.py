"""Every way of finding the end of an alert agrees with a plain model of the remainder."""

import random

import numpy as np
import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.gaps import WRITTEN, encoded_ending, shared_ending
from pubsub_cluster.language.reference.explain import explain
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.readings import Readings, are_plain
from pubsub_cluster.workers.clear_when import compile_condition

CONDITIONS = [
    "a > 2", "a < 5", "b BETWEEN 2 AND 4", "b NOT BETWEEN 2 AND 4", "c = 3", "c != 3", "c NOT IN (1, 3)",
    "s = 'x'", "s IN ('x', 'y')", "s != 'x'", "s PREFIX 'x'", "s CONTAINS WORDS 'x'", "t CONTAINS WORDS 'x'",
    "EXISTS e", "e IS NULL", "a + b > 5", "a + b = 6", "a < `b`", "ANY d (p > 2)", "ALL d (p > 2 OR q = 1)",
]  # fmt: skip
NUMBERS, TEXTS = [None, [], "N/A", 1, 1, 3, 3, 6, 6, [1, 6]], [None, [], "x", "x", "y", "z", 1]
ELEMENTS = [None, [], [None], [{"p": 3}], [{"p": 1}, {"p": None}], [{"q": 1}, {"p": 1, "q": 2}], [{"r": 1}]]
VALUES = {"a": NUMBERS, "b": NUMBERS, "c": NUMBERS, "e": [None, 1], "s": TEXTS, "t": TEXTS, "d": ELEMENTS}


def remainder(node, event):
    """Judge an explained rule without the conditions whose values are lacking; None if none remains."""
    kind, operator = type(node.expression).__name__, str(getattr(node.expression, "operator", ""))
    if node.children:
        left = [one for child in node.children if (one := remainder(child, event)) is not None]
        joined = all(left) if kind == "And" or getattr(node.expression, "every", False) else any(left)
        return (joined != (kind == "Not")) if left else None
    if kind == "Is" or operator == "exists" or any(event.get(name) == [] for name in node.seen):
        return bool(node.holds)
    seen = [[v for v in own if v is not None] for own in node.seen.values()]
    if operator in ("<", "<=", ">", ">=", "between"):
        seen = [[v for v in own if isinstance(v, int)] for own in seen]
    return bool(node.holds) if all(seen) else None


def rule_of(draw, unused, depth):
    """No condition occurs twice, because the normal form drops a contradiction."""
    if depth == 0 or draw.random() < 0.25:
        rule = unused.pop()
    else:
        rule = draw.choice([" AND ", " OR "]).join(rule_of(draw, unused, depth - 1) for _ in range(2))
    return f"NOT ({rule})" if draw.random() < 0.15 else f"({rule})"


def event_of(draw):
    share = draw.choice([0.3, 0.7, 1])
    event = {name: draw.choice(own) for name, own in VALUES.items() if draw.random() < share}
    # Arithmetic has no result on several values, and two texts have an order. The model knows neither.
    is_unknown = [1, 6] in (event.get("a"), event.get("b")) or event.get("a") == event.get("b") == "N/A"
    return event_of(draw) if is_unknown else event


def stored(rule, schema=EMPTY_SCHEMA):
    writer = CatalogueWriter.in_memory(16)
    registry = Registry(writer, schema, DEFAULT_LIMITS)
    registry.stage_subscribe({"id": "it", "expr": rule})
    [change] = registry.staged_changes()
    registry.apply(1)
    return CatalogueReader.of(writer), change.expression


def ending(rule):
    return shared_ending(normalise(expression_from_any(rule))), encoded_ending(
        normalise(expression_from_any(rule))
    )


@pytest.mark.parametrize("seed", range(3))
def test_endings_and_the_quick_test_agree_with_the_model(seed):
    draw, rows = random.Random(seed), np.zeros(1, np.int32)
    for _ in range(150):
        rule = rule_of(draw, draw.sample(CONDITIONS, 8), draw.randrange(4))
        (catalogue, text), tree, readings = stored(rule), expression_from_any(rule), Readings()
        form = catalogue.normal_form(0)
        if form.clauses == ():
            continue  # it has no alerts
        exact = [WRITTEN + text, *([encoded_ending(form)] if are_plain(catalogue, rows)[0] else [])]
        may_end, *tests = (
            compile_condition(one, EMPTY_SCHEMA, DEFAULT_LIMITS)
            for one in (shared_ending(form) or exact[0], *exact)
        )
        for event in [event_of(draw) for _ in range(20)]:
            if not (explained := explain(tree, values := flatten_event(event))).holds:
                ends = remainder(explained, event) is False
                assert {test(values) for test in tests} == {ends}, (rule, event)
                assert may_end(values) or not ends, (rule, event)
                assert ends or readings.may_lack(catalogue, rows, [values]), (rule, event)


def test_thresholds_share_a_condition_that_a_tick_without_a_price_fails():
    assert ending("price < 20") == ending("price > 30")
    [shared] = {ending(f"symbol = 'X' AND {one}")[0] for one in ("price < 20", "NOT price BETWEEN 1 AND 2")}
    may_end = compile_condition(shared, EMPTY_SCHEMA, DEFAULT_LIMITS)
    assert [may_end(flatten_event({"symbol": "X", "price": one})) for one in (None, "N/A", 5)] == [
        False,
        False,
        True,
    ]


@pytest.mark.parametrize(
    "rule", ["a / b > 2", "s = 'x' AND (a / b > 2 OR c > 1)", "s != 'y' AND NOT a / b <= 2"]
)
def test_a_rule_without_its_text_is_not_ended_by_the_atoms_that_index_its_check(rule):
    ends = compile_condition(ending(rule)[1], EMPTY_SCHEMA, DEFAULT_LIMITS)
    assert [ends(flatten_event(one)) for one in ({"s": "x", "a": 1}, {"a": 1, "b": 1})] == [False, True]


@pytest.mark.parametrize(
    ("domain", "rule", "miss"),
    [
        ("level", "v > 'low'", "low"),
        ("string", "v >= '2020'", "1a"),
        ("string", "v != 'ok'", "ok"),
        ("timestamp", "v > '2025-01-01'", "2024-01-01T00:00:00Z"),
        ("float", "v NOT IN (1, 2)", 1),
    ],
)
def test_any_value_of_a_declared_attribute_is_usable(domain, rule, miss):
    levels = {"name": "level", "domain": "enumerated", "ordered": True, "values": ["low", "high"]}
    schema = Schema.from_json({"domains": [levels], "attributes": [{"name": "v", "domain": domain}]})
    catalogue, text = stored(rule, schema)
    is_plain = are_plain(catalogue, np.zeros(1, np.int32))[0]
    for condition in WRITTEN + text, *([encoded_ending(catalogue.normal_form(0))] if is_plain else []):
        ends = compile_condition(condition, schema, DEFAULT_LIMITS)
        assert [ends(flatten_event(one, schema)) for one in ({"w": 1}, {"v": miss})] == [False, True]
