"""`NUMBER` tests for a number and reads positions, and the hints name it."""

import math

import pytest

from pubsub_cluster import Engine, attr
from pubsub_cluster.language.syntax.python_form import to_expression, to_json
from pubsub_cluster.language.syntax.text_form import format_text

PRICE = attr("price").as_number()
PRICES = [0, -37.63, "0", " -1e3 ", "101.50", -math.inf, math.inf, ["N/A", "1"]]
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
