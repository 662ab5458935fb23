"""Patterns of words: the kernel and Python by the definition, and the engine by the naive matcher."""

from contextlib import suppress
from itertools import combinations
from random import Random

import pytest
from numba import config

from pubsub_cluster import Engine, ExpressionError, LimitError, attr
from pubsub_cluster.base.deadline import OutOfTime, Watch
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.strings.match import compile_operator, compile_text
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.strings.stems import stem
from pubsub_cluster.language.strings.word_patterns import word_pattern
from pubsub_cluster.workers.strings.words import search as word_search
from pubsub_cluster.workers.strings.words import unindexed
from pubsub_cluster.workers.strings.words.plan import plan_words
from pubsub_cluster.workers.strings.words.search import WordSearch
from tests.support.scale import scaled
from tests.support.words import compounds_of, rows_of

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
    search = WordSearch(plan_words([(0, predicate)]), lambda bit: asked.append(bit) or predicate)
    _, bits = search.find(rows_of([text]))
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


@pytest.mark.long
@pytest.mark.parametrize("stemmed", [None, "english"])
def test_the_kernel_and_python_follow_the_definition(stemmed):
    draw = Random(1)
    for _ in range(200 if config.DISABLE_JIT else 1_000):
        pattern, terms, distance = random_pattern(draw, WORDS)
        words = draw.choices(WORDS + ["other"] * 4, k=draw.randrange(20))
        text, expected = " ".join(words).title(), by_definition(terms, distance, words, stemmed)
        assert compile_operator("matches words", pattern, True, True, stemmed)(text) == expected, pattern
        assert in_kernel(pattern, text, stemmed) == expected, (pattern, text)


@pytest.mark.long
@pytest.mark.parametrize("stemmed", [None, "english", "french", "turkish"])
def test_a_pattern_finds_all_that_the_phrase_finds(stemmed):
    draw = Random(2)
    for _ in range(500):
        phrase = f"{compounds_of(draw, 3)}a{compounds_of(draw, 3)}".replace("*", "")
        text = f"{compounds_of(draw, 2)}{phrase} zebra"
        if compile_operator("contains words", f"{phrase} zebra", True, True, stemmed)(text):
            for pattern in (phrase, f"{phrase} zeb*"):
                assert compile_operator("matches words", pattern, True, True, stemmed)(text), (pattern, text)


@pytest.mark.long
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


def test_the_work_on_a_repetitive_text_is_linear(monkeypatch):
    monkeypatch.setattr(word_search, "perf_counter_ns", lambda: 0)  # leaves the kernel's counted steps
    (predicate,), spent_ns = normalise(attr("t").matches_words("a b ~200").expression).predicates, []
    for size in (100, 1_000):
        search = WordSearch(plan_words([(0, predicate)]), None)
        events, _ = search.find(rows_of(["b " + "x " * 300 + "a x " * size + end for end in "xb"]))
        assert events.tolist() == [1]
        spent_ns.append(search.spent().ns.sum())
    assert 0 < spent_ns[1] <= 12 * spent_ns[0]


@pytest.mark.parametrize("patterns", [["a " * 30 + "b"], [f"a b ~{distance}" for distance in range(30)]])
def test_much_work_on_one_text_can_be_interrupted_and_repeated(patterns, monkeypatch):
    monkeypatch.setattr(word_search, "STEPS_MIN", 100)
    predicates = [normalise(attr("t").matches_words(one).expression).predicates[0] for one in patterns]
    search, rows = WordSearch(plan_words(list(enumerate(predicates))), None), rows_of(["a " * 200 + "b", "a"])
    with pytest.raises(OutOfTime, match="proximity"), NoTime():
        search.find(rows)
    assert sorted(zip(*search.find(rows), strict=True)) == [(0, bit) for bit in range(len(patterns))]
    with pytest.raises(OutOfTime), NoTime():
        compile_operator("matches words", "a b ~2")("a b")


@pytest.mark.long
@pytest.mark.parametrize("seed", [4] if config.DISABLE_JIT else range(scaled(6, at_least=3)))
def test_plans_and_single_tests_agree_with_python_on_unusual_words(seed, monkeypatch):
    draw, predicates = Random(seed), {}
    monkeypatch.setattr(word_search, "SLICE_BYTES", 200)
    monkeypatch.setattr(word_search, "_TOKENS_MIN", 2)
    monkeypatch.setattr(word_search, "_LISTS_MIN", 2)
    monkeypatch.setattr(unindexed, "SEARCH_BYTES_MIN", 100)
    words = [*draw.sample(HARD_WORDS, 6), "™", "he'll", "1,500.5", *(compounds_of(draw, 4) for _ in range(6))]
    texts = [" ".join(draw.choices(words, k=draw.randrange(30))) for _ in range(30)]
    pieces = [
        *words,
        *(piece for word in words for piece in Reading(True, compounds=True).text(word).split()),
    ]
    for _ in range(150):
        options = {"ignore_case": draw.random() < 0.7, "ignore_accents": seed % 2 == 0}
        options["stemmed"] = [None, "english", "french"][seed % 3]
        phrase = " ".join(draw.choices(pieces, k=draw.randint(1, 3))) + draw.choice(["", "", "*", "\u2016"])
        pattern = draw.choice([phrase, random_pattern(draw, pieces)[0]])
        with suppress(ExpressionError):
            for rule in (
                attr("t").contains_words(phrase, **options),
                attr("t").matches_words(pattern, **options),
            ):
                (one,) = normalise(rule.expression).predicates
                predicates.setdefault(reading_of(one), []).append(one)
    rows, match_count = rows_of(texts), 0
    spans = list(zip(rows.start.tolist(), rows.stop.tolist(), strict=True))
    terms = unindexed.TextTerms(rows.data, spans, {})
    for each in predicates.values():
        events, bits = WordSearch(plan_words(list(enumerate(each))), each.__getitem__).find(rows)
        for bit, predicate in enumerate(each):
            oracle, single = compile_text(predicate), unindexed.WordTest(predicate)
            expected = {at for at, text in enumerate(texts) if oracle(text)}
            assert set(events[bits == bit].tolist()) == expected, predicate
            assert {at for at, span in enumerate(spans) if single.holds(terms, *span)} == expected, predicate
            assert not any(single.surely_fails(terms, *spans[at]) for at in expected), predicate
            match_count += len(expected)
    assert match_count > 300


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        ("a " * 40 + "b", "a " * 50 + "{}"),
        ("a" * 300 + "b", "a" * 300 + "{}"),
        ("a" * 300 + "b* z ~0", "z " + "a" * 300 + "{}x"),
        ("a*|a_a*|a_a_a|a_a_a_a|a_a|a b ~0", "b x " + "a " * 1_000 + "{}"),
    ],
    ids=["long phrase", "long word", "long prefix", "many overlaps"],
)
def test_python_decides_what_exceeds_the_kernels_bounds(pattern, text):
    assert in_kernel(pattern, text.format("b")) is None
    engine = Engine()
    engine.subscribe(attr("t").matches_words(pattern))
    engine.rebuild()
    assert engine.publish([{}, *({"t": ["", text.format(end)]} for end in "cb")]).counts.tolist() == [0, 0, 1]


def test_a_text_with_more_matches_than_the_output_holds_has_them_all():
    (word,) = normalise(attr("t").contains_words("a").expression).predicates
    events, bits = WordSearch(plan_words([(bit, word) for bit in range(9_000)]), None).find(
        rows_of(["b", "a"])
    )
    assert set(events) == {1} and sorted(bits) == list(range(9_000))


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
