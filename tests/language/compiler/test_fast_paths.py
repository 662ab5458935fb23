"""Whichever way a rule is compiled, it gets the general compiler's form, warnings and errors."""

import json
import pickle
from functools import partial
from operator import le, sub
from random import Random

import msgspec
import pytest

from pubsub_cluster import attr, point, search
from pubsub_cluster.base.errors import ExpressionError, PubSubError
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE, qualified
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.language.compiler import vocabulary
from pubsub_cluster.language.compiler.form_columns import FORMS_MIN
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import NumberedForm, unnumbered
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.subscription import ExpressionReader, decoded, owned_form
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.python_form import to_json
from pubsub_cluster.language.syntax.text_form import format_text
from pubsub_cluster.registry.capacity import rows_bound
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow, draft
from tests.support.built_rules import SETTINGS, built_rule, spellings
from tests.support.compiled_text import outcome

OWNER = qualified("acme", "ann")


@pytest.mark.parametrize("setting", range(len(SETTINGS)))
def test_forms_warnings_and_errors_are_those_of_the_general_compiler(setting):
    rng, (schema, limits) = Random(setting), SETTINGS[setting]
    reader, linter = ExpressionReader(schema, limits), Linter(schema)

    def general(data):
        return normalise(expression_from_any(decoded(data), limits, schema), schema, limits)

    def linted(form, data):
        try:
            return list(linter.check(form, data))
        except ExpressionError:
            return ["refused"]

    for _ in range(60):
        for data in spellings(built_rule(rng), rng):
            assert outcome(partial(reader.form_of, data)) == outcome(partial(general, data)), data
            if isinstance(form := reader.known.read(data), NumberedForm):
                expected = general(data)
                findings, found = linted(expected, data), linted(form, data)
                assert linter.doubtful([form] * FORMS_MIN) or not findings, data
                # A plain conjunction gets its warnings in the order of its predicates.
                assert (
                    sorted(found) == sorted(findings) if form.clause_plan.is_plain else found == findings
                ), data
                assert unnumbered(owned_form(form, OWNER)) == owned_form(expected, OWNER), data


@pytest.mark.parametrize(
    "rest",
    [
        ',"fields":["title","text"]}',
        ',"text":"bike"}',
        ',"t\\u0065xt" :"bike"}',
        '},"filter":{"text":"bike"}',
    ],
)
def test_searches_whose_options_are_spelled_alike_keep_their_own_meaning(rest):
    reader = ExpressionReader()
    for text in ("bike", "red -bike", "a OR b", '\\"red bike\\"', "r\\u0065d", "car"):
        data = f'{{"dialect":"search","filter":{{"text":"{text}"{rest}}}'.encode()
        assert unnumbered(reader.form_of(data)) == normalise(expression_from_any(json.loads(data))), data


@pytest.mark.parametrize("way", ["one by one", "together", "as columns", "predicates first"])
def test_numbered_forms_are_stored_like_others_and_within_their_bound(way, monkeypatch):
    monkeypatch.setattr(vocabulary, "PREDICATES_MAX", 50)
    monkeypatch.setattr(draft, "FORMS_MIN", FORMS_MIN if way == "together" else 1)
    rng, reader = Random(1), ExpressionReader(*SETTINGS[3])
    writer, expected = CatalogueWriter.in_memory(1 << 12), CatalogueWriter.in_memory(1 << 12)
    for _ in range(12):
        expressions = list(filter(reader.known.read, [expression_json(built_rule(rng)) for _ in range(10)]))
        forms = [owned_form(reader.form_of(one), rng.choice(["ann", OWNER])) for one in expressions]
        bound, before = rows_bound("i" * len(forms), {"o"}, 0, forms, expressions), writer.counts()
        expected.append_many([NewRow(1, "i", "o", unnumbered(form)) for form in forms])
        if way == "one by one":
            for form in forms:
                writer.append(1, "i", "o", form)
        else:
            forms = writer.store_predicates(forms) if way == "predicates first" else forms
            writer.append_many([NewRow(1, "i", "o", form) for form in forms])
        assert all(map(le, map(sub, writer.counts(), before), bound))
    assert writer.counts() == expected.counts()
    for row in range(writer.counts().rows):
        assert CatalogueReader.of(writer).normal_form(row) == CatalogueReader.of(expected).normal_form(row)


@pytest.mark.parametrize("typed", ["Road bike -kids", '"road bike" carb*', "red OR blue bike"])
def test_saved_searches_are_numbered_in_both_forms(typed):
    rule = search(typed, ["title", "text"], "english", syntax="full") & ((attr("a") < 5) | (attr("b") == "x"))
    rule &= point("lat", "lon").within(meters=500, lat=48.1, lon=11.5)
    for given in (rule, format_text(rule.expression)):
        assert isinstance(owned_form(ExpressionReader().form_of(expression_json(given)), OWNER), NumberedForm)


def test_a_numbered_form_cannot_name_the_attribute_of_tenants():
    for rule in (attr(TENANT_ATTRIBUTE) == 1, search("x", ["\x01", TENANT_ATTRIBUTE])):
        with pytest.raises(PubSubError, match="reserved"):
            owned_form(ExpressionReader().known.read(expression_json(rule)), OWNER)


def test_rules_are_numbered_again_after_a_run_of_templates():
    reader = ExpressionReader()
    for number in range(20):
        reader.form_of(msgspec.json.encode(f"a + b > {number}"))
    assert isinstance(reader.form_of(b'"a = 1"'), NumberedForm)


def test_builders_send_the_same_bytes_after_pickling_and_with_their_tree_made():
    rng = Random(1)
    for _ in range(150):
        rule = built_rule(rng)
        sent, copy = expression_json(rule), pickle.loads(pickle.dumps(rule))
        assert expression_json(copy) == sent
        assert copy.expression == rule.expression
        assert expression_json(rule) == sent


@pytest.mark.parametrize("syntax", ["simple", "full"])
def test_searches_that_skip_the_parser_mean_the_same_and_miss_no_warning(syntax):
    rng, reader, linter = Random(1), ExpressionReader(), Linter()
    terms = [
        "a",
        "bb",
        "Cc",
        "D",
        "-e",
        "f*",
        "G*",
        '"h i"',
        '"a"',
        '"or not"',
        "OR",
        "OR",
        "OR",
        "not*",
        "to",
    ]
    for _ in range(400):
        text = " ".join(rng.choices(terms, k=rng.randint(1, 5)))
        rule = search(text, ["t", "u"], "english", syntax=syntax, exact_quotes=rng.random() < 0.5)
        data, expected = expression_json(rule), normalise(rule.expression)
        assert unnumbered(form := reader.form_of(data)) == expected, text
        assert list(linter.check(form, data)) == list(linter.check(expected, data)), text


def test_editing_exported_json_changes_no_condition():
    cheap = attr("price") < 10
    to_json(cheap & search("red", ["title"]))["and"][0]["value"] = 99
    assert expression_json(cheap) == expression_json(attr("price") < 10)
