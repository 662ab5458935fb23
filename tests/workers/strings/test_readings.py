"""Words, accents and stems: their properties, and the engine against the naive matcher."""

import unicodedata
from random import Random

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.strings.match import compile_operator
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.stems import LANGUAGES
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.syntax.text_lexer import quoted
from tests.support.words import text_of


def test_every_width_variant_has_the_same_words_without_accents():
    how = Reading(True, True)
    for char in map(chr, range(0xFF01, 0xFFEF)):
        if decomposition := unicodedata.decomposition(char):
            usual = chr(int(decomposition.split()[1], 16))
            assert how.text(f"カ{char}b") == how.text(f"カ{usual}b"), char


def expression_of(random):
    operator = random.choice(
        ["=", "!=", "PREFIX", "SUFFIX", "CONTAINS", "LIKE", "MATCHES"] + ["CONTAINS WORDS"] * 7
    )
    modifiers = ["IGNORE CASE", "IGNORE ACCENTS"]
    if operator == "CONTAINS WORDS":
        modifiers.append(random.choice(['STEMMED "english"', 'STEMMED "french"']))
    chosen = " ".join(random.sample(modifiers, random.randint(0, len(modifiers))))
    test = f"{operator} {quoted(text_of(random, 3))} {chosen}"
    return random.choice([f"a {test}", f"NOT b {test}", f"ALL a (@ {test})", f"ANY ATTRIBUTE {test}"])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_engine_agrees_with_the_naive_matcher(seed):
    random, naive, engine = Random(seed), NaiveMatcher(), Engine()
    while len(naive) < 250:
        text, name = expression_of(random), str(len(naive))
        try:
            naive.subscribe(name, parse_text(text))
        except ExpressionError:
            continue
        engine.subscribe(text, id=name)
    events = [{"a": [text_of(random, 9), text_of(random, 2)], "b": text_of(random, 4)} for _ in range(100)]
    expected = list(map(naive.match, events))
    for _ in ("delta", "layout"):
        matches = engine.publish(events, ids=True)
        assert [matches.ids_of(at) for at in range(len(events))] == expected
        assert list(map(engine.match, events[:10])) == expected[:10]
        engine.rebuild()


def test_a_phrase_longer_than_a_needle_is_confirmed():
    engine = Engine()
    engine.subscribe(f'a CONTAINS WORDS "red {"meublée " * 60}" STEMMED "french" IGNORE ACCENTS', id="long")
    engine.rebuild()
    assert engine.match({"a": "red " + "meublés " * 60}) == ["long"]
    assert engine.match({"a": "blue " + "meublés " * 60}) == []


def test_a_phrase_with_many_gaps_has_all_or_none():
    test = compile_operator("contains words", "一 二 三 四 五 六")
    assert list(map(test, ["一、二、三、四、五、六", "一二三四五六", "一二三 四五六"])) == [True, True, False]


@pytest.mark.parametrize("language", LANGUAGES)
def test_adding_stems_or_ignoring_accents_loses_no_match(language):
    forms = [
        "sécurité",
        "securite",
        "meublé",
        "meublée",
        "informação",
        "informações",
        "Häuser",
        "haus",
        "kitaplar",
        "kitap",
        "новый",
        "новая",
    ]
    for phrase in forms:
        both = set(filter(compile_operator("contains words", phrase, True, True, language), forms))
        assert both >= set(filter(compile_operator("contains words", phrase, True, True), forms))
        assert both >= set(filter(compile_operator("contains words", phrase, True, False, language), forms))
