"""What IS NULL gives the index."""

import msgspec
import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue.draft import forms_capacity
from pubsub_cluster.shm.catalogue.store import CAPACITY_PER_ROW


def test_an_object_of_a_closed_schema_can_be_tested_for_null():
    engine = Engine(schema=Schema([Attribute("a.b", DomainKind.INTEGER)], closed=True))
    engine.subscribe("a.b = 1 OR a IS NULL", id="rule")
    assert [engine.match(event) for event in ({}, {"a": {"b": 2}})] == [["rule"], []]


@pytest.mark.parametrize(("field_count", "clause_count"), [(1, 2), (2, 4), (3, 0), (6, 0)])
def test_alternatives_for_null_become_a_program_before_they_multiply(field_count, clause_count):
    reader = ExpressionReader()
    for value in range(20):  # later ones are compiled from a template
        text = " AND ".join(f"(f{at} = {value} OR f{at} IS NULL)" for at in range(field_count))
        form = normalise(parse_text(text))
        assert len(form.clauses or ()) == clause_count
        assert reader.form_of(msgspec.json.encode(text)) == form


def one_of(name, count):
    return " OR ".join(f"{name}{at} = 1" for at in range(count))


@pytest.mark.parametrize(
    "text",
    [
        f"({one_of('a', 7)} OR a IS NULL) AND ({one_of('b', 7)} OR b IS NULL)",
        f"a IS NULL AND b IS NOT PRESENT OR ({one_of('a', 7)}) AND ({one_of('b', 7)})",
        f"NOT (a IS PRESENT AND NOT ({one_of('a', 7)}))",
    ],
)
def test_a_rule_that_a_release_stored_as_one_clause_still_fits_its_row(text):
    assert forms_capacity([normalise(parse_text(text))]).clauses <= CAPACITY_PER_ROW.clauses


@pytest.mark.parametrize(
    "text",
    [
        f"a IS NULL AND b IS NULL AND c IS NULL AND ({one_of('d', 5)})",
        " OR ".join(f"kind = {at} AND a{at} IS NULL" for at in range(5)),
    ],
)
def test_a_null_that_adds_no_clause_makes_no_program(text):
    assert len(normalise(parse_text(text)).clauses or ()) == 5


@pytest.mark.long
def test_rules_that_filled_the_clauses_of_a_released_catalogue_still_fit():
    text, count = f"({one_of('a', 8)}) AND (b = 1 OR b IS NULL) AND (c = 1 OR c IS NULL)", 1_500
    engine = Engine(rows_max=count)
    for _ in range(count):
        engine.subscribe(text)
    assert len(engine.match({"a0": 1})) == count
