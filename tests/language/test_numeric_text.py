"""`NUMBER` tests for a number and reads positions."""

import math
import random

import pytest

from pubsub_cluster import Engine, attr, point
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.compiler.from_template import TemplateCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.python_form import to_expression, to_json
from pubsub_cluster.language.syntax.text_form import format_text, parse_text

PRICE = attr("price").as_number()
PRICES = [0, -37.63, "0", " -1e3 ", "101.50", -math.inf, math.inf, ["N/A", "1"]]
TEXT_POINT = point(attr("lat").as_number(), attr("lon").as_number())
GAPS = [None, "N/A", "", "NaN", True, [], {"a": 1}]


@pytest.mark.parametrize(
    ("rule", "wanted"),
    [
        ("EXISTS NUMBER(price)", True),
        ("(number(price) exists)", True),
        (PRICE.exists(), True),
        ({"attr": {"$number": "price"}, "op": "exists"}, True),
        ("NOT EXISTS NUMBER(price)", False),
        ("NUMBER(price) NOT EXISTS", False),
        (PRICE.not_exists(), False),
        (~PRICE.exists(), False),
        ({"attr": {"$number": "price"}, "op": "not exists"}, False),
    ],
)
def test_a_number_exists_whatever_its_sign_or_type(rule, wanted):
    engine, tree = Engine(), to_expression(rule)
    engine.subscribe(rule)
    assert {bool(engine.match({"price": one})) for one in PRICES} == {wanted}
    assert {bool(engine.match(one)) for one in [{}, *({"price": gap} for gap in GAPS)]} == {not wanted}
    assert format_text(tree) == "NOT " * (not wanted) + "EXISTS NUMBER(price)"
    assert to_expression(to_json(rule)) == tree
    assert not engine.subscribe("NUMBER(price) > 100", clear_when=rule).warnings


def test_number_is_still_a_name():
    assert to_expression("EXISTS number") == attr("number").exists().expression


@pytest.mark.parametrize(
    ("test", "count"), [("> 100", 1), (">= 101", 1), ("= 101", 1), ("> 99", 0), ("< 101", 0)]
)
def test_only_a_stricter_threshold_may_never_clear(test, count):
    made = Engine().subscribe("NUMBER(price) > 100", clear_when=f"NUMBER(price) {test}")
    assert [one.code for one in made.warnings] == ["may_never_clear"] * count


def places(position, x, y):
    area = {"type": "Polygon", "coordinates": [[[x, y], [x + 4, y], [x, y + 4]]]}
    return [position.inside(area), position.within(meters=250_000, lat=y, lon=x)]


def test_positions_as_text_match_as_their_numbers_do(tmp_path):
    def rules(position):
        plain = [one for x in (-180, 0, 1, 178) for y in range(5) for one in places(position, x, y)]
        return [*plain, ~plain[10], plain[11] | plain[31], attr("stops").any(plain[12])]

    def matched(engine, events):
        matches = engine.publish(events, ids=True)
        return [set(matches.ids_of(at)) for at in range(len(events))]

    draw, of_numbers, engine = random.Random(1), Engine(), Engine()
    numbers = [
        {"lat": y, "lon": x} for x in (-180, -179, 0, 1.5, 4, 179, 181) for y in (0, 2.5, 8, *GAPS[:3])
    ]
    texts = [{name: draw.choice([one, f" {one}", str(one)]) for name, one in at.items()} for at in numbers]
    numbers, texts = ([{**one, "stops": [one]} for one in events] for events in (numbers, texts))
    of_numbers.subscribe_many({"id": str(n), "expr": one} for n, one in enumerate(rules(point("lat", "lon"))))
    engine.subscribe_many({"id": str(n), "expr": one} for n, one in enumerate(rules(TEXT_POINT)))
    expected = matched(of_numbers, numbers)
    assert matched(engine, texts) == expected
    engine.rebuild()
    assert matched(engine, texts) == expected
    engine.save(tmp_path / "saved")
    assert matched(Engine.load(tmp_path / "saved"), texts) == expected
    for n, rule in enumerate(rules(TEXT_POINT)):  # a preview runs the naive matcher
        assert engine.preview(rule, texts).match_count == sum(str(n) in ids for ids in expected)


@pytest.mark.parametrize("position", [TEXT_POINT, point(attr("at")[1].as_number(), "lon")])
def test_a_position_as_text_has_every_form_and_is_indexed(position):
    compiler = TemplateCompiler(EMPTY_SCHEMA, DEFAULT_LIMITS)
    for x in range(6):
        for rule in places(position, x, 3):
            text, form = format_text(rule.expression), compiler.normal_form(to_json(rule))
            assert text.startswith("POINT(NUMBER(")
            assert to_expression(text) == to_expression(to_json(rule)) == rule.expression
            assert x < 3 or form == normalise(rule.expression)
            assert not Engine().subscribe(rule).warnings


@pytest.mark.parametrize(
    ("options", "text"),
    [({}, "BETWEEN 5 AND 9"), ({"lo_open": True}, "IN (5, 9]"), ({"hi_open": True}, "IN [5, 9)")],
)
def test_between_is_the_rule_of_its_text(options, text):
    assert PRICE.between(5, 9, **options).expression == parse_text(f"NUMBER(price) {text}")
