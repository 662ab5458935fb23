"""A search term that is a whole number also equals a number in a named field."""

from itertools import product
from random import Random

import pytest

from pubsub_cluster import Attribute, Engine, Limits, Schema, attr, highlight, search
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.language import subscription
from pubsub_cluster.language.compiler.from_template import SIGHTINGS
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.lint.profile import EventProfile
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.subscription import ExpressionReader, unnumbered
from pubsub_cluster.language.syntax.json_form import expression_from_any

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
FIELDS = ["make", "model", "year"]
CAR = {"make": "Porsche", "model": [911, 7], "year": 2019.0, "price": 2018}


def finds(rule, event, schema=None):
    schema = schema or Schema()
    engine = Engine(schema)
    engine.subscribe(rule)
    is_found = bool(engine.match(event))
    assert is_found == holds(rule.expression, flatten_event(event, schema), schema)
    return is_found


@pytest.mark.long
@pytest.mark.parametrize("syntax", ["simple", "full"])
def test_whole_numbers_are_found_and_excluded(syntax):
    for text in ("porsche 911", "2019", '"911" 2019', "944 OR 911", "porsche -2018", "porsche -20190"):
        assert finds(search(text, FIELDS, syntax=syntax), CAR), text
    for text in ("porsche -2019", '-"911"', "2018", "91", "007", '"porsche 911"', "9" * 19, "9" * 5_000):
        assert not finds(search(text, FIELDS, syntax=syntax), CAR), text
    assert finds(search(str(2**63 - 1), ["id"], syntax=syntax), {"id": 2**63 - 1})
    assert not finds(search("1", ["sold"], syntax=syntax), {"sold": True})
    assert not finds(search("911", syntax=syntax), CAR)


def test_a_field_before_a_number_holds_for_it():
    for text in ("year:2019", "year:(2018 OR 2019)", "-model:2019", "NOT (911 -2019)"):
        assert finds(search(text, FIELDS), CAR), text
    for text in ("model:2019", "-year:2019", "91*", "porsche NEAR 911"):
        assert not finds(search(text, FIELDS), CAR), text


def test_numbers_do_not_count_towards_the_limits():
    Engine(limits=Limits(nodes_per_subscription_max=4)).subscribe(search("911", FIELDS))


def test_the_other_words_are_highlighted():
    assert [one.attribute for one in highlight(search("porsche 911", FIELDS), CAR)] == ["make"]
    assert not highlight(search("porsche -911", FIELDS), CAR)


@pytest.mark.parametrize("closed", [False, True])
def test_fields_may_be_declared_as_strings(closed):
    declared = FIELDS if closed else FIELDS[:2]
    schema = Schema(tuple(Attribute(name, "string") for name in declared), closed=closed)
    car = {"make": "Porsche", "model": "911"} | ({} if closed else {"year": 2019})
    for text, is_found in ("porsche 911", True), ("-911", False), ("2019", not closed), ("make:911", False):
        rule = search(text, FIELDS)
        assert finds(rule, car, schema) == finds(rule | (attr("make") == "x"), car, schema) == is_found
        assert ExpressionReader(schema).normalised(rule.written) == normalise(rule.expression, schema)
    assert len(highlight(search("porsche 911", FIELDS), car, schema=schema)) == 2


@pytest.mark.long
def test_all_compilers_agree():
    draw, reader = Random(1), ExpressionReader()
    terms = ["a", "-b", "7", "-7", "8", "07", '"7"', "OR", "year:7", "model:8", "(7 OR a)", "US", "7*", "7 8"]
    for syntax, fields, _ in product(["simple", "full"], [None, ["year"], FIELDS], range(60)):
        found = search(" ".join(draw.choices(terms, k=draw.randint(1, 4))), fields, syntax=syntax)
        for rule in (found & (attr("year") == 7), ~found, found | (attr("c") + 1 > 2)):
            expected = normalise(expression_from_any(rule.written))
            assert unnumbered(reader.form_of(expression_json(rule))) == expected, rule.written
            for _ in range(SIGHTINGS):
                assert reader.normalised(rule.written) == expected, rule.written


def test_a_search_with_a_number_needs_no_tree(monkeypatch):
    reader = ExpressionReader()
    rules = [search(f"a {n} -{n + 1}", FIELDS) | (attr("c") + 1 > n) for n in range(6)]
    for rule in rules[:3]:
        reader.normalised(rule.written)
    monkeypatch.delattr(subscription, "normalise")
    for rule in rules[3:]:
        assert reader.normalised(rule.written) == normalise(expression_from_any(rule.written))
    assert len(unnumbered(ExpressionReader().form_of(expression_json(search("a 7", FIELDS)))).clauses) == 4


def test_a_preview_finds_no_fault_with_text_or_numbers():
    profile = EventProfile(FIELDS, Schema())
    profile.add(flatten_event(CAR))
    assert not profile.findings(search("porsche 911", FIELDS).expression)
    assert profile.findings(search("porsche", FIELDS).expression)
