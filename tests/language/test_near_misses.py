"""A value that misses a rule only by its spaces is reported."""

import pytest

from pubsub_cluster.language.lint.mismatches import value_finding
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.json_form import expression_from_any

TESTS = ['= "New York"', 'IN ("new york", "x") IGNORE CASE', 'CONTAINS "w Y"', 'LIKE "New Y*"']


def finding(test, *values):
    return value_finding(expression_from_any(f"city {test}"), {"city": values}, EMPTY_SCHEMA)


@pytest.mark.parametrize("test", TESTS)
@pytest.mark.parametrize("space", ["\xa0", "\u202f", "  "])
def test_another_space_is_a_near_miss_on_either_side(test, space):
    rule = test.replace("w Y", f"w{space}Y").replace("w y", f"w{space}y")
    for found in finding(test, f"New{space}York"), finding(rule, "New York"):
        assert found.code == "near_miss" and "no-break space" in found.message


@pytest.mark.parametrize("test", TESTS)
def test_a_match_or_another_value_is_no_near_miss(test):
    assert finding(test, "New York", "Old\xa0Town") is None
