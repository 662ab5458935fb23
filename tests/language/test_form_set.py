"""Sets of forms agree with the naive matcher, over the whole language."""

import random

import pytest
from hypothesis import HealthCheck, given, settings

from pubsub_cluster.language import event_sets
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.form_set import FormSet, members
from pubsub_cluster.language.readings import read_all
from pubsub_cluster.language.reference import computed
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.json_form import expression_from_any
from tests.support import mixed_catalogue, strategies
from tests.support.scale import scaled
from tests.support.whole_language import KINDS


def check(expressions, documents, schema=EMPTY_SCHEMA):
    """Compare all events at once, and the first ones alone. Return the number of matches."""
    forms, events = FormSet(), [flatten_event(one, schema) for one in documents]
    expected = {}
    for key, expression in enumerate(expressions):
        forms.add(key, normalise(expression, schema))
        test = compile_expression(expression, schema)
        expected[key] = [at for at, event in enumerate(events) if test(event)]
    found = forms.matches(events)
    for key, holders in expected.items():
        assert list(members(found.get(key, 0))) == holders, expressions[key]
    for at, event in enumerate(events[:5]):
        assert sorted(forms.matches([event])) == [key for key, holders in expected.items() if at in holders]
    return sum(map(len, expected.values()))


@pytest.mark.parametrize(("rule", "event"), KINDS.values(), ids=KINDS)
def test_seeded_rules_match_as_in_the_naive_matcher(rule, event):
    draw = random.Random(68)
    rules = [expression_from_any(rule(draw)) for _ in range(scaled(150))]
    assert check(rules, [event(draw) for _ in range(40)]) > 100


def test_patterns_lists_and_pairs_match_as_in_the_naive_matcher():
    draw = random.Random(68)
    rules = list(map(expression_from_any, mixed_catalogue.mixed_rules(draw).values()))
    assert check(rules, mixed_catalogue.mixed_events(draw, 30)) > 100


@settings(max_examples=scaled(60), deadline=None, suppress_health_check=list(HealthCheck))
@given(case=strategies.cases())
def test_every_domain_matches_as_in_the_naive_matcher(case):
    check(case.expressions, case.events, case.schema)


def test_ranges_on_arrays_match_as_in_the_naive_matcher():
    rules = [expression_from_any(f"a BETWEEN {lo} AND {hi}") for lo in range(23) for hi in range(lo, 23)]
    assert check(rules, [{"a": [n, n * 7 % 21 + 1]} for n in range(1, 22)])


@pytest.mark.parametrize("rule", ["a != {}", "a > {}", "a BETWEEN {} AND 999"])
def test_a_rule_does_not_visit_each_value_of_a_long_array(monkeypatch, rule):
    forms, unions = FormSet(), []
    for n in range(1_000):
        forms.add(n, normalise(expression_from_any(rule.format(n)), EMPTY_SCHEMA))
    monkeypatch.setattr(event_sets, "or_", lambda one, other: unions.append(1) or one | other)
    assert len(forms.matches([flatten_event({"a": list(range(1_001))}, EMPTY_SCHEMA)])) in (0, 1_000)
    assert len(unions) < 20_000


@pytest.mark.parametrize("rule", ["a * 2 > {}", "b + o.x > {}", "words - b > {}"])
@pytest.mark.parametrize("form", [lambda values: values, dict], ids=["document", "row"])
def test_rules_with_arithmetic_read_a_long_array_once(monkeypatch, rule, form):
    forms, reads = FormSet(), []
    for n in range(100):
        forms.add(n, normalise(expression_from_any(rule.format(n)), EMPTY_SCHEMA))
    monkeypatch.setattr(computed, "read_all", lambda *how: reads.append(len(how[1])) or read_all(*how))
    event = {"a": list(range(500)), "o": [{"x": n} for n in range(500)], "words": ["x"] * 500, "b": 200}
    assert not forms.matches([form(flatten_event(event, EMPTY_SCHEMA))])
    assert 500 <= sum(reads) < 1_000


def test_rules_that_share_a_long_array_match_as_each_alone():
    texts = ["a * 2 = 14", "a = b + 0", "a = c[0]", "a[19] + 1 = 8", "ANY o (a * 2 = 14)", "a > b - 1"]
    events = [{"a": ["x"] * 19 + [last], "b": 7, "c": ["x"], "o": [{"a": 1}]} for last in ("7", 8)]
    forms = FormSet()
    for key, text in enumerate(texts):
        forms.add(key, normalise(expression_from_any(text), EMPTY_SCHEMA))
    found = forms.matches([flatten_event(one, EMPTY_SCHEMA) for one in events])
    assert found == {0: 0b01, 1: 0b01, 2: 0b11, 3: 0b01, 5: 0b11}
