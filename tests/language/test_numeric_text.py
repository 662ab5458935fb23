"""`NUMBER` tests for a number and reads positions, and the hints name it."""

import json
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
from tests.support.commands import run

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


@pytest.mark.parametrize("rule", ["a > 1", "a IN (1, 2)", "a * 2 > 1", "POINT(a, b) WITHIN 1 km OF (2, 3)"])
@pytest.mark.parametrize("value", ["2.0", "N/A"])
def test_hints_name_number_for_numeric_text(rule, value):
    engine, event = Engine(), {"a": value, "b": "3" if value == "2.0" else value}
    engine.subscribe(rule, id="r")
    assert ("NUMBER(a)" in str(engine.preview(rule, [{"a": ""}, event]).warnings)) is (value == "2.0")
    assert ("NUMBER(a)" in str(engine.explain("r", event))) is (value == "2.0")


def test_a_preview_names_number_for_mixed_types_and_is_content_with_it():
    assert "NUMBER(a)" in str(Engine().preview("a > 1", [{"a": 2}, {"a": "2"}]).warnings)
    assert not Engine().preview(places(TEXT_POINT, 0, 0)[0], [{"lat": "1", "lon": "1"}]).warnings


@pytest.mark.parametrize(
    "rule",
    [
        "NUMBER(p) < 900",
        "EXISTS NUMBER(p)",
        "p >= 1750000000",
        "p * 2 > 3",
        "POINT(NUMBER(p), q) WITHIN 5 KM OF (1, 2)",
    ],
)
@pytest.mark.parametrize("text", ["850 € VB", "1,050.00", "2026-01-31T10:00:00Z"])
def test_one_text_that_number_cannot_read_gets_a_hint(rule, text):
    engine = Engine()
    events = [{"p": one, "q": 2} for n in range(100) for one in (n, f"{n}.5")] + [{"p": text, "q": 2}]
    assert any(f'NUMBER cannot read "{text}"' in one.message for one in engine.preview(rule, events).warnings)
    assert f'NUMBER cannot read "{text}"' in str(engine.explain(engine.subscribe(rule).id, events[-1]))


def test_gaps_get_no_hint_inside_number():
    assert (
        not Engine()
        .preview("NUMBER(p) < 900", [{"p": one} for one in ("850.00", "N/A", "", None, 3)])
        .warnings
    )


@pytest.mark.parametrize(
    ("options", "text"),
    [({}, "BETWEEN 5 AND 9"), ({"lo_open": True}, "IN (5, 9]"), ({"hi_open": True}, "IN [5, 9)")],
)
def test_between_is_the_rule_of_its_text(options, text):
    assert PRICE.between(5, 9, **options).expression == parse_text(f"NUMBER(price) {text}")


@pytest.mark.parametrize(
    ("rule", "values", "status"),
    [
        ('NUMBER(p) > 40 OR p = "2XL"', ["42", "2XL"], 0),
        ("NOT EXISTS NUMBER(p)", ["42", "850 €"], 0),
        ("p * 2 > 3", [4, "5"], 0),
        ("p * 2 > 3", [4, "5 kg"], 0),
        ("POINT(p, q) WITHIN 5 KM OF (1, 2)", [1, "1"], 0),
        ("p * 2 > 3", ["5"], 1),
        ("p * 2 > 3", ["5 kg"], 1),
        ("p * 2 > 3", [[4, 5], "5"], 1),
        ("NUMBER(p) + text > 3", ["5", "5 kg"], 1),
        ("POINT(p, q) WITHIN 5 KM OF (1, 2)", ["1 N"], 1),
    ],
)
def test_a_strict_check_shows_odd_text_and_fails_only_for_other_faults(rule, values, status):
    events = json.dumps([{"p": one, "q": 2, "text": "7"} for one in values])
    done = run("check", rule, "--events", events, "--strict")
    assert done.exit_code == status
    assert status or "[unread_text]" in done.output
