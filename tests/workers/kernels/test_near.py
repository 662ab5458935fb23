"""Patterns of words: the kernel and Python by the definition, and the engine by the naive matcher."""

from itertools import combinations
from random import Random

import numpy as np
import pytest
from numba import config

from pubsub_cluster import Engine, ExpressionError, LimitError, attr
from pubsub_cluster.base.deadline import OutOfTime, Watch
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.strings.match import compile_operator
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.stems import LANGUAGES, stem
from pubsub_cluster.language.strings.word_patterns import word_pattern
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.search import TextSearch
from pubsub_cluster.workers.strings.search_plan import plan_search
from tests.support.words import compounds_of

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

WORDS = ["run", "running", "runs", "sun", "sunny", "дом", "дома", "x"]
HARD_WORDS = [
    *WORDS,
    "Wi-Fi",
    "wifi",
    "l'été",
    "Sun's",
    "2.5",
    "x2",
    "東京",
    "ルイ・ヴ",
    "Ⱥ",
    "x-sun-run",
    "€",
]


def in_kernel(pattern, text, stemmed=None):
    """Return whether the text has the pattern; None if the kernel left that to Python."""
    rule = attr("t").matches_words(pattern, ignore_case=True, ignore_accents=True, stemmed=stemmed)
    (predicate,), asked = normalise(rule.expression).predicates, []
    search = TextSearch(plan_search([(0, predicate)]), lambda bit: asked.append(bit) or predicate)
    data, zero = np.frombuffer(text.encode(), np.uint8), frozen(np.zeros(1, np.int32))
    _, bits = search.find(TextRows(zero, zero, frozen(np.array([0])), frozen(np.array([len(data)])), data))
    return None if asked else 0 in bits


def random_pattern(draw, words):
    def some(make, *counts):
        return [make() for _ in range(draw.choice(counts))]

    def word():
        return draw.choice(words) if draw.random() < 0.7 else f"{draw.choice(words)[: draw.randint(1, 5)]}*"

    terms, distance = some(lambda: some(lambda: some(word, 1, 1, 2), 1, 1, 2), 1, 2, 2, 3), draw.randrange(4)
    return " ".join("|".join(map("_".join, term)) for term in terms) + f" ~{distance}", terms, distance


def by_definition(terms, distance, words, stemmed):
    def fits(wanted, word):
        if wanted.endswith("*"):
            return word.startswith(wanted[:-1])
        return stem(wanted, stemmed) == stem(word, stemmed) if stemmed else wanted == word

    places = [
        (number, set(range(at, at + len(phrase))))
        for number, term in enumerate(terms)
        for phrase in term
        for at in range(len(words) - len(phrase) + 1)
        if all(map(fits, phrase, words[at:]))
    ]
    return any(
        len({number for number, own in places if own <= stretch}) == len(terms)
        and len(stretch.difference(*(own for _, own in places))) <= distance
        for stretch in (set(range(*ends)) for ends in combinations(range(len(words) + 1), 2))
    )


@pytest.mark.heavy
@pytest.mark.parametrize("stemmed", [None, "english"])
def test_the_kernel_and_python_follow_the_definition(stemmed):
    draw = Random(1)
    for _ in range(1_000):
        pattern, terms, distance = random_pattern(draw, WORDS)
        words = draw.choices(WORDS + ["other"] * 4, k=draw.randrange(20))
        text, expected = " ".join(words).title(), by_definition(terms, distance, words, stemmed)
        assert compile_operator("matches words", pattern, True, True, stemmed)(text) == expected, pattern
        assert in_kernel(pattern, text, stemmed) == expected, (pattern, text)


@pytest.mark.parametrize("stemmed", [None, "english", "french", "turkish"])
def test_a_pattern_finds_all_that_the_phrase_finds(stemmed):
    draw = Random(2)
    for _ in range(500):
        phrase = f"{compounds_of(draw, 3)}a{compounds_of(draw, 3)}".replace("*", "")
        text = f"{compounds_of(draw, 2)}{phrase} zebra"
        if compile_operator("contains words", f"{phrase} zebra", True, True, stemmed)(text):
            for pattern in (phrase, f"{phrase} zeb*"):
                assert compile_operator("matches words", pattern, True, True, stemmed)(text), (pattern, text)


@pytest.mark.heavy
def test_engine_agrees_with_the_naive_matcher():
    draw, naive, engine = Random(3), NaiveMatcher(), Engine()
    for at in range(300):
        options = {"ignore_case": at % 2 == 0, "ignore_accents": at % 3 > 0}
        pattern, options["stemmed"] = random_pattern(draw, HARD_WORDS)[0], draw.choice([None, "french"])
        a, b, element = (attr(name).matches_words(pattern, **options) for name in "ab@")
        rule = draw.choice([a, b, a | b, ~(a | b), attr("a").all(element), (a | b) & (attr("n") == at)])
        naive.subscribe(str(at), rule.expression)
        engine.subscribe(rule, id=str(at))
    texts = [" ".join(draw.choices(HARD_WORDS, k=draw.randrange(12))) for _ in range(102)]
    count = 10 if config.DISABLE_JIT else 100  # interpreted, an event takes a second
    events = [{"a": texts[at : at + 2], "b": texts[at + 2], "n": at} for at in range(count)]
    expected = list(map(naive.match, events))
    for _ in ("delta", "layout"):
        assert list(map(engine.match, events[:10])) == expected[:10]
        matches = engine.publish(events, ids=True)
        assert [matches.ids_of(at) for at in range(len(events))] == expected
        engine.rebuild()


@pytest.mark.heavy
@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize("pattern", ["ask be* ~0", "ask bee* ~0", "as* bees", "ask bees ~0"])
def test_words_are_found_at_every_place_of_a_long_text(pattern, stemmed):
    engine = Engine()
    engine.subscribe(attr("t").matches_words(pattern, ignore_case=True, stemmed=stemmed))
    engine.rebuild()
    texts = [f"{'1' * size} {word} Bees {'x ' * 40}" for size in range(70) for word in ("ASK", "a\u017fk")]
    assert engine.publish([{"t": text} for text in texts]).match_count == len(texts)


class NoTime(Watch):
    def step(self, name, worst_s):
        raise OutOfTime(name)


def test_a_repetitive_text_is_left_to_python_which_can_be_interrupted():
    pattern, text, engine = "a b ~200", "b " + "x " * 300 + "a x " * 600, Engine()
    assert in_kernel(pattern, text) is None
    engine.subscribe(attr("t").matches_words(pattern), id="it")
    engine.rebuild()
    assert [engine.match({"t": text + end}) for end in "xb"] == [[], ["it"]]
    with pytest.raises(OutOfTime), NoTime():
        compile_operator("matches words", pattern)(text)


def test_the_table_of_words_can_number_all_readings_with_a_byte():
    assert (len(LANGUAGES) + 1) * 2 * 3 <= 256


def test_wrong_patterns_are_refused():
    for pattern in ("", "*", "*a", "a*b", "a**", "a ~", "a ~1 b", "~1", "a| b ~1", "™"):
        with pytest.raises(ExpressionError):
            Engine().subscribe(attr("t").matches_words(pattern))
    for pattern in ("a b ~1001", "a " * 33 + "~1", "a" * 2_000 + "*"):
        with pytest.raises(LimitError):
            Engine().subscribe(attr("t").matches_words(pattern))


@pytest.mark.parametrize("sign", "~|\uff5e\uff5c")
def test_signs_of_patterns_separate_the_words_of_a_text(sign):
    assert in_kernel("10 20", f"10{sign}20") and in_kernel("東 京", f"東{sign}京")
    assert not in_kernel("東京", f"東{sign}京")
    with pytest.raises(ExpressionError):
        Engine().subscribe(attr("t").matches_words(f"a {sign} ~1"))


def test_gaps_count_among_the_ways_to_spell_a_phrase():
    phrase = "a-b c-d e-f g-h 東 京 大 阪 都"
    (spellings,) = word_pattern(phrase, True, Reading(by_words=True, compounds=True)).terms
    assert len(spellings) == 32
    assert in_kernel(phrase, phrase) and in_kernel(phrase, "ab cd ef gh 東京大阪都")
