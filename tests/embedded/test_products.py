"""A comparison with a multiple of another attribute is indexed by their ratio, and stays exact."""

import math
from random import Random

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.cells import NUMBER, TEXT, Further, Row
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.tuner.model import computed
from tests.support.counted_work import engine_work

FORMS = ["{a} {op} {f} * {b}", "{a} {op} {b} * {f}", "{f} * {b} {op} {a}", "{b} * {f} {op} {a}"]
ORDERS = ["<", "<=", ">", ">="]
FACTORS = [0.9, 1.1, 1 / 3, 0.1 + 0.2, 1, 3, 0, -0.9, -2, 1e-200, 1e200, 2**53 + 1, 1.7976931348623157e308]
NUMBERS = [
    0, -0.0, 1, -1, 3, 19.99, -19.99, 0.1 + 0.2, 1 / 3, 2**53 + 1, 2**62 + 1, -(2**63), 2**64 + 1,
    5e-324, 1e-300, 1e-200, 1e-130, 1e200, 1.7e308, math.inf, -math.inf, math.nan,
]  # fmt: skip
OTHERS = [
    None, True, "90", " 1e2 ", "-5", "n/a", "2026-03-05", [], [100], [1, 500], ["n/a", 7], [-3, "4"], {},
]  # fmt: skip
CELLS = [("09", NUMBER, 9), (10, TEXT, "10"), (-2.5, TEXT, "-2.50"), ("0.0", NUMBER, 0), (True, TEXT, "true")]


def random_rule(random):
    def product():
        a, b = random.choice([("a", "p.a")] * 4 + [("p.a", "a"), ("a", "a"), ("a[1]", "p.a[0]")])
        f = random.choice([*FACTORS, "inf", "-inf"])
        return random.choice(FORMS).format(a=a, b=b, f=f, op=random.choice(ORDERS))

    forms = ["{}"] * 4 + ["NOT {}", "{} AND {}", "{} OR {}", "k = 1 OR {}", "{} AND a / p.a <= 0.9"]
    return random.choice(forms).format(product(), product())


def cell(name, shown, kind, reading):
    return {name: shown, Further(name, kind): reading}


def edge_pairs(random):
    yield 1, 3
    yield from ((a, b) for a in NUMBERS + OTHERS for b in NUMBERS + OTHERS if 0 in (a, b))
    yield from ((one, one) for one in NUMBERS + OTHERS)
    yield from (random.choices(NUMBERS + OTHERS, k=2) for _ in range(100))
    for factor in FACTORS:  # on each threshold and beside it, where the product and the ratio round apart
        for b in random.uniform(0, 100), random.uniform(0, 100), random.randrange(9999) / 100, 2**53 + 1:
            a = factor * b
            yield from ((near, b) for near in (math.nextafter(a, -math.inf), a, math.nextafter(a, math.inf)))


@pytest.mark.long
def test_products_match_as_in_the_naive_matcher(monkeypatch):
    monkeypatch.setattr(computed, "CANDIDATES_MIN", 0)
    monkeypatch.setattr(computed, "TOTAL_CANDIDATES_MIN", 0)
    random, engine, naive = Random(0), Engine(), NaiveMatcher()
    rules = [random_rule(random) for _ in range(70)] + ["a >= 1e-200 * p.a", "a / p.a = 1"]
    rules = list(dict.fromkeys(rules + [f"a {order} {1 / 3} * p.a" for order in ORDERS]))
    engine.subscribe_many({"id": rule, "expr": rule} for rule in rules)
    for rule in rules:
        naive.subscribe(rule, parse_text(rule))
    engine.rebuild()
    events = [{"a": a, "p": {"a": b}} for a, b in edge_pairs(random)] + [{"a": 1}, {"p": {"a": 1}}, {"k": 1}]
    events += [Row.of(cell("a", *a) | cell("p.a", *b)) for a in CELLS for b in CELLS]
    matches = engine.publish(events, ids=True)
    for at, event in enumerate(events):
        assert set(matches.ids_of(at)) == set(naive.match(event)), event


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("form", FORMS)
def test_an_event_visits_few_of_the_products_that_it_fails(form, order):
    sign = -1 if (order[0] == "<") is form.startswith("{a}") else 1
    rules = [form.format(a="bid", b="ask", op=order, f=1 + sign * at / 1000) for at in range(1, 400)]
    events = [{"bid": bid, "ask": ask} for bid, ask in [(20, 20), ("19.99", "20.01"), (1 / 3, 1 / 3)]]
    engine, events = Engine(), [*events, {"bid": 20}, {"ask": 20}] * 10
    results = engine.subscribe_many(rules)
    engine.publish(events)
    engine.rebuild()
    assert engine_work(engine, events) < 10
    assert not any(one.warnings for one in results)


@pytest.mark.parametrize(
    "test", ["a < old.a", "a != old.a", "old.a = a", "b < old.a", "a <= 0.9 * old.a", "old.a < 9 AND a >= 9"]
)
def test_a_comparison_with_a_nested_attribute_gets_no_warning(test):
    assert not Engine().subscribe(f"k = 1 AND {test}").warnings
