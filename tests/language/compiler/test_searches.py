"""Searches compile to few clauses and shared predicates, by a template as by the general compiler."""

import pickle
from itertools import product
from random import Random

import pytest

from pubsub_cluster import attr, point, search
from pubsub_cluster.base.errors import ExpressionError, LimitError
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.language import subscription
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.compiler.normalise import never, normalise
from pubsub_cluster.language.expression import And
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.strings import reading
from pubsub_cluster.language.strings.stems import LANGUAGES
from pubsub_cluster.language.subscription import ExpressionReader, restricted
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.text_form import format_text
from tests.support.searches import random_rule


def test_fields_multiply_neither_clauses_nor_predicates():
    tree = search("one two three four five -six", fields=list("abcd")).expression
    form = normalise(tree)
    assert form.clauses == ((0, 2, 4, 6, 8, 11),)
    assert ExpressionReader().normalised(format_text(tree)) == form == normalise(expression_of(form))


@pytest.mark.long
def test_repeated_shapes_compile_as_in_the_general_compiler():
    draw, reader = Random(1), ExpressionReader()
    for _ in range(150):
        rule = random_rule(draw)
        text = format_text(expression_from_any(rule))
        for given in [rule] * 4 + [text] * 4 + [text.replace('WORDS "', 'WORDS "x', 1)]:
            assert reader.normalised(given) == normalise(expression_from_any(given)), given


def test_searches_of_one_shape_need_no_tree(monkeypatch):
    reader, rules = (
        ExpressionReader(),
        [search(f"w{n} -x{n}", ["a", "b"]) & (attr("c") < n) for n in range(6)],
    )
    for number, rule in enumerate(rules):
        if number == 3:
            monkeypatch.delattr(subscription, "normalise")
        assert reader.normalised(rule.written) == normalise(rule.expression)


def test_similar_circles_share_their_ranges():
    draw, place = Random(1), point("lat", "lon")
    circles = [
        place.within(meters=25_000, lat=50 + draw.random() / 5, lon=draw.random() / 5) for _ in range(200)
    ]
    assert len({one for each in circles for one in normalise(each.expression).predicates[:2]}) < 60


def test_every_field_is_checked():
    with pytest.raises(ExpressionError, match="one name"):
        lint("a CONTAINS WORDS 'x' OR b: CONTAINS WORDS 'x'")
    with pytest.raises(ExpressionError, match="reserved"):
        restricted(normalise(search("x", ["\0", TENANT_ATTRIBUTE]).expression), "acme")


def test_a_condition_has_its_errors_at_once_and_its_tree_on_demand():
    with pytest.raises(ExpressionError, match="stemmer"):
        search("x", stemmed="klingon")
    with pytest.raises(LimitError):
        search("x", ["a" * 2_000])
    chain = search("red bike", ["a"])
    for number in range(1_500):
        chain &= search(f"w{number}", ["a"])
    tree = pickle.loads(pickle.dumps(chain)).expression
    assert type(tree) is And and [one.value for one in tree.children[:3]] == ["red", "bike", "w0"]
    assert len(tree.children) == 1_502


@pytest.mark.parametrize("ignore_accents", [False, True])
def test_words_of_plain_letters_are_read_as_all_others(monkeypatch, ignore_accents):
    words = ["I", "ISTANBUL", "Kitabi", "Haeuser", "running", "Queue", "cidades", "Skies", "ijs", "nAthair"]
    readings = [reading.Reading(True, ignore_accents, language) for language in (None, *LANGUAGES)]
    readings += [one._replace(compounds=True, keeps_endings=bool(one.stemmed)) for one in readings]
    words += ["l'été", "2020", "дома", "m²"]

    def read():
        reading._kept_versions.cache_clear()
        return [(one.phrases(word), one.versions_of(word)) for one in readings for word in words]

    assert all(one.plain_words(words) == list(map(one.plain_word, words)) for one in readings)
    quickly = read()
    monkeypatch.setattr(reading.Reading, "plain_word", lambda *_: None)
    monkeypatch.setattr(reading, "may_regroup", lambda _: True)
    assert quickly == read()


def test_a_dictionary_with_attribute_access_is_not_taken_for_a_condition():
    class Dotted(dict):
        __getattr__ = dict.__getitem__

    assert expression_json(Dotted(attr="a", op="exists")) == b'{"attr":"a","op":"exists"}'


def test_joined_fields_hide_no_contradiction():
    for wanted, one, other in product(["a", "b", "ab", "bc", "abc"], repeat=3):
        for word in ("red", "blue"):
            rule = search("red", list(wanted)) & ~search("red", list(one)) & ~search(word, list(other))
            is_never = set(wanted) <= {*one, *(other if word == "red" else ())}
            assert never(normalise(rule.expression)) == is_never
            assert ("never" in [finding.code for finding in lint(rule.written)]) == is_never
