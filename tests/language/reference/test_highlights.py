"""`highlight` and `excerpt`, by example and against the naive matcher."""

import html
import re
import subprocess
import sys
from random import Random

import pytest

from pubsub_cluster import Attribute, CallerError, Engine, ExpressionError, Schema, excerpt, highlight, search
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.expression import And, Atom, Not, Operator, Or, Quantified
from pubsub_cluster.language.reference.naive import compile_expression, holds

WORDS = [
    "solar",
    "Solar",
    "panels",
    "panel",
    "Wi-Fi",
    "wifi",
    "COVID19",
    "covid",
    "O'Neill's",
    "l'eau",
    "she'll",
    "17.4",
    "17",
    "1,500",
    "40,42,44",
    "U.S.",
    "US",
    "us",
    "Zürich",
    "Zürich",
    "Straße",
    "İzmir",
    "ﬁn",
    "so\xadlar",
    "東京",
    "京",
    "ｶﾞ",
    "ジョン・スミス",
    "한",
    "한",
    "ज़रा",
    "น้ำ",
    "👍🏽",
    "👍",
    "👩\u200d🚀",
    "1️⃣",
    "™",
    "€",
    "m²",
    "́",
    "\u200f",
    "≠",
    "123e4567-e89b-12d3-a456-426614174000",
]
JOINTS = [" "] * 6 + ["", "", "-", ", ", ".", "'", "\n", "、"]
ROUNDS = 1_000


def rule(query):
    return search(query, fields=["title", "text"], stemmed="english", syntax="full")


def shown(expression, text):
    event = {"text": text}
    marked = excerpt(event, highlight(expression, event), "text", tag="b")
    return html.unescape(marked.replace("<b>", "[").replace("</b>", "]"))


@pytest.mark.parametrize(
    ("expression", "marked"),
    [
        (rule("solar subsidy -wind"), "[Solar] [subsidies] end"),
        (rule("solar -wind"), "Solar and wind"),
        (rule("pharma* zurich"), "[Zu\u0308rich] [pharmacies]"),
        (rule("wifi"), "Free [Wi-Fi]"),
        (rule("covid"), "[COVID19] cases"),
        (rule('"bank of england"'), "One of the [Bank of England's] aims"),
        (rule('"new york" "york times"'), "The [New York Times]"),
        (rule("(oil AND gas) OR coal OR wind"), "oil, [coal] and [wind]"),
        (rule('"oil price"~1'), "oil is up and the [price] of [oil] is not the price"),
        (rule("東京"), "東、京と[東京]都"),
        (rule("👍 🚀"), "a[👍🏽] [👩\u200d🚀]"),
        ("text CONTAINS 'strasse' IGNORE CASE IGNORE ACCENTS", "ﬁe\u0301 Haupt[straße], [STRASSE]"),
        (Atom("text", Operator.PREFIX, "ab"), "[ab]ab"),
        (Atom("text", Operator.SUFFIX, "ab"), "ab[ab]"),
        ("text LIKE 'a*c?e*?*g'", "[a]b[cde]gg[g]"),
        ("text MATCHES '[0-9]*'", "😀é [12] and [3]"),
        ("text = 'a'", "[a]"),
        ("text != 'b'", "a"),
        ({"dialect": "sql", "filter": "text LIKE '%b%'"}, "a[b]c"),
        ({"dialect": "eventbridge", "filter": {"text": [{"prefix": "a"}]}}, "[a]bc"),
        ([rule("oil"), rule("gas tax"), None, rule("coal")], "\ud800 [oil] gas [coal]"),
    ],
    ids=lambda one: ascii(one) if isinstance(one, str) else "",
)
def test_what_is_marked(expression, marked):
    assert shown(expression, re.sub(r"[][]", "", marked)) == marked


def random_text(random, words, count):
    return "".join(random.choice(words) + random.choice(JOINTS) for _ in range(count))


@pytest.mark.long
def test_a_predicate_has_places_exactly_if_it_holds_and_each_matches_by_itself():
    random, match_count = Random(1), 0
    for _ in range(ROUNDS):
        words = random.sample(WORDS, 3)
        text, pattern = (
            random_text(random, words, 8),
            random_text(random, words, random.randint(1, 2)).strip(),
        )
        operator = random.choice([Operator.CONTAINS, Operator.WORDS, *[Operator.WORD_PATTERN] * 3])
        if operator is Operator.WORD_PATTERN:
            pattern += random.choice(["", "", "*", "\u2016", " ~0", f"* {words[0]}|{words[1]} ~1"])
        stemmed = random.choice([None, None, "english", "french", "turkish"])
        options = {name: random.random() < 0.5 for name in ("ignore_case", "ignore_accents")}
        if operator is Operator.CONTAINS:
            stemmed = None
        atom = Atom("t", operator, pattern, stemmed=stemmed, **options)
        try:
            test = compile_expression(atom)
        except ExpressionError:
            continue
        places = highlight(atom, {"t": text})
        assert bool(places) == (test({"t": (text,)}) and not test({"t": ("",)})), (atom, text)
        match_count += bool(places)
        for one in [] if "~" in pattern else places:
            assert test({"t": (text[one.start : one.end],)}), (atom, text, one)
    assert ROUNDS / 4 < match_count < ROUNDS * 0.9


def test_a_tree_has_places_exactly_if_it_holds():
    random = Random(2)

    def tree(depth):
        if not depth:
            return Atom("t", random.choice([Operator.WORDS, Operator.EQ, Operator.NE]), random.choice("ab"))
        one, other = tree(depth - 1), tree(random.randrange(depth))
        quantified = Quantified(("in",), one, random.random() < 0.5)
        return random.choice([Not(one), And((one, other)), Or((one, other)), quantified])

    def element(depth):
        return {"t": random.choice(["a", "b", 1, None]), "in": [element(depth - 1) for _ in range(depth)]}

    for _ in range(300):
        expression, event = And((Atom("k", Operator.EQ, "k"), tree(3))), element(2) | {"k": "k"}
        assert bool(highlight(expression, event)) == holds(expression, flatten_event(event))


@pytest.mark.long
def test_a_search_has_the_places_and_errors_of_its_tree():
    random, marked = Random(3), 0
    terms = [
        "{}",
        "{}",
        "-{}",
        '"{} {}"',
        '"{}"',
        "{}*",
        "OR {}",
        "NOT ({}",
        "NOT NOT {}",
        "{})",
        "t:{}",
        "NEAR/2 {}",
    ]

    def outcome(expression, event):
        try:
            return highlight(expression, event)
        except CallerError as error:
            return str(error)

    for _ in range(1_000):
        words = [*random.sample(WORDS, 3), "WHO", "who", "U.S."]
        text = " ".join(
            random.choice(terms).format(*random.sample(words, 2)) for _ in range(random.randrange(4))
        )
        options = {
            "fields": random.choice([None, ["t"], ["t", "u"], ["u", "t", "u"], [""]]),
            "stemmed": random.choice([None, "english", "french", "unknown"]),
            "syntax": random.choice(["simple", "full"]),
            "exact_quotes": random.random() < 0.5,
        }
        typed = {"dialect": "search", "filter": {"text": text, **options}}
        event = {name: random_text(random, words, 5) for name in "tuv"}
        found = outcome(typed, event)
        assert found == outcome({"and": [typed]}, event), (typed, event)
        marked += isinstance(found, list) and bool(found)
    assert marked > 100


def test_paths_lead_to_the_strings_that_matched_even_after_a_change():
    event = {"a.b": [None, 1, "red"], "items": [{"t": "red", "n": 1}, {"t": "red", "n": 2}]}
    assert [(one.attribute, one.path) for one in highlight("red", event, dialect="search")] == [
        ("a.b", ("a.b", 2)),
        ("items.t", ("items", 0, "t")),
        ("items.t", ("items", 1, "t")),
    ]
    for position in (1, 0):
        [one] = highlight("ANY items (t = 'red' AND n = 2)", event)
        assert one.path == ("items", position, "t")
        event["items"].reverse()


def test_an_excerpt_is_escaped_and_shows_each_word_in_its_sentence():
    filler = "Nothing here. " * 20
    event = {
        "a": {"b": ["<i>"]},
        "text": f"{filler}The U.S. <oil> fell. {filler}Oil again. {filler}Gas & more.",
    }
    places = highlight(rule("oil gas"), event)
    expected = "… The U.S. &lt;<b>oil</b>&gt; fell. … <b>Gas</b> &amp; more."
    assert excerpt(event, places, tag="b", passages=2) == expected
    assert [excerpt(event, places, name) for name in ("a.b", "missing")] == ["&lt;i&gt;", ""]
    assert len(excerpt(event, highlight("text MATCHES '.+'", event))) < 300


def test_a_schema_decides_as_in_the_matcher():
    schema = Schema([Attribute("size", "enumerated", values=("small", "large"))])
    expression, event = (
        "size != 'small' AND ANY ATTRIBUTE CONTAINS WORDS 'large'",
        {"size": "large", "t": "large"},
    )
    assert [one.attribute for one in highlight(expression, event, schema=schema)] == ["t"]
    assert len(highlight(expression, event)) == 2


def test_bad_input_is_refused():
    for expression, event in (None, {}), ("a =", {}), (5, {}), ("a = 1", "text"), ("a = 1", {"a": object()}):
        with pytest.raises(CallerError):
            highlight(expression, event)
    places = highlight("a = 'b'", {"a": "b"})
    for event, options in ({}, {}), ({"a": "b"}, {"tag": "<b>"}), ({"a": "b"}, {"passages": 0}):
        with pytest.raises(CallerError):
            excerpt(event, places, **options)


def test_explain_shows_the_word_in_a_long_text():
    engine = Engine()
    engine.subscribe(rule("subsidy"), id="1")
    event = {"text": "Some words. " * 20 + "Subsidies end. " + "More words. " * 20}
    assert 'text has "… «Subsidies» end. …"' in str(engine.explain("1", event))


def test_numba_is_not_needed():
    code = "import sys, pubsub_cluster as p; assert p.highlight(p.search('a'), {'t': 'a'})"
    subprocess.run([sys.executable, "-c", f"{code}; assert 'numba' not in sys.modules"], check=True)


@pytest.mark.parametrize(
    ("typed", "marked"),
    [
        ('"US aid"', "[US aid] rose. The US said so"),
        ('"Marketing" W/1 plan', "[Marketing] [plan] a b c d marketing"),
        ("US W/2 GDP", "[U.S]. [GDP] rose a lot more than U.S. jobs"),
        ('"US GDP"', "[U.S. GDP] and U.S. jobs"),
        ('"U.S. UK talks"', "[US U.K. talks]"),
        ("US-EU", "a [U.S.-EU] deal"),
        ("U.S. W/2 U.K.", "tell us, UK"),
        ('"WHO-backed"', "a [WHO-backed] plan"),
        ('"WHO-backed"', "those who backed it"),
        ('two -"US-led"', "[two] of us led"),
    ],
)
def test_capitals_narrow_a_phrase_without_marks_of_their_own(typed, marked):
    rule = search(typed, ["t"], "english", match_case=True)
    event = {"t": marked.replace("[", "").replace("]", "")}
    shown = excerpt(event, highlight(rule, event), "t", tag="b")
    assert shown.replace("<b>", "[").replace("</b>", "]") == marked
