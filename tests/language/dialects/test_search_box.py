"""The search box: what typed text means, that none is an error, and that a stored rule keeps it."""

import json
from random import Random

import pytest

from pubsub_cluster import Engine, ExpressionError, LimitError, attr, point, read_subscriptions, search
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.gateway.console.expression_text import editable, parse
from pubsub_cluster.language.compiler.from_template import SIGHTINGS
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.python_form import to_expression, to_json
from tests.support.searches import FIELDS, random_listing, random_search
from tests.support.words import PIECES

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")


def finds(rule, event):
    engine = Engine()
    engine.subscribe(rule)
    return bool(engine.match(event))


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "found", "missed"),
    [
        ("road bike", "Bike: ROAD racing", "road racing"),
        ("womens jacket", "Women's jacket", "men's jacket"),
        ("women jacket", "Women's jacket", "jacket"),
        ("munchen", "München", "Minden"),
        ('"carbon frame"', "carbon-frame", "frame, carbon"),
        ("„carbon frame“", "carbon frame", "frame carbon"),
        ('bike -"for parts"', "bike parts for you", "bike for parts"),
        ("bike --kids", "bike", "kids bike"),
        ("bike red OR blue", "blue bike", "blue car"),
        ("red or blue OR or green", "green", "or"),
        ("red OR -blue", "green", "blue"),
        ('red "OR" blue', "red or blue", "red blue"),
        ("OR bike OR", "bike", "or"),
        ("bague or", "bague en or", "bague"),
        ("bike - red", "red bike", "bike"),
        ("+bike & helmet", "helmet, bike", "bike"),
        ('27" monitor dell 32"', "Dell 27 or 32 inch monitor", "monitor"),
        ('"red bike', "bike, red", "bike"),
        ("bike \u200f-kids", "bike", "kids bike"),
        ("bike \uff0dkids", "bike", "kids bike"),
        ("bike,red 1,5", "1,5 red bike", "red bike 1 5"),
        ("e-bike", "E bike", "bike e"),
        ('("data engineer" OR "ml scientist") remote', "Remote ML scientist", "remote engineer, data"),
        ("freezer (-18)", "Freezer, -18", "Freezer"),
        ("bike (-kids)", "bike", "kids bike"),
        ('bike -("for parts")', "bike parts for you", "bike for parts"),
        ("bike NOT kids*", "kids bike, not used", "bike"),
        ("C++", "c++", "C#"),
        ("🚲", "a 🚲", "bike"),
    ],
)
def test_what_a_text_finds_in_the_simple_syntax(text, found, missed):
    rule = search(text, fields=["title"], syntax="simple")
    assert finds(rule, {"title": found}) and not finds(rule, {"title": missed, "other": found})


@pytest.mark.long
@pytest.mark.parametrize("syntax", ["simple", "full"])
@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize(
    ("text", "found", "missed"),
    [
        ("iphone -6", "iPhone 15, 6.1 inch", "iPhone 6, 4.7 inch"),
        ("iphone -6", "iPhone 15, 6,1in", "6.1 inch, unlike the iPhone 6."),
        ("golf -2", "Golf 7 2.0 TDI", "Golf 2 2.0"),
        ("playstation -4", "PlayStation 5, rated 4.8", "PlayStation 4"),
        ('ios 17 -"ios 17.4"', "iOS 17.4.1", "iOS 17.4"),
        ("app -v2!", "app v2.1", "app V2"),
        ("shoes -42", "shoes 42,5", "shoes 40,42,44"),
        ("x -\u0666", "x \u0666\u066b\u0662", "x \u0666"),
        ("6 -6", "6.1", "6"),
        ("sleeping bag (-10°C)", "Sleeping bag (-10°C), down", "Sleeping bag, summer"),
        ("bag [\u201310 °C]", "bag -10 °C", "bag 5 °C"),
        ("contact lenses (-2.5)", "Contact lenses (-2.5)", "Contact lenses"),
        ("lenses (-.75)", "Lenses -.75", "Lenses"),
        ("sale (-50%)", "Sale (-50%)", "Sale"),
        ("sale \uff08-$5\uff09", "Sale -$5", "Sale"),
        ("sale -(-50%)", "Sale", "Sale (-50%)"),
    ],
)
def test_a_minus_before_a_number(text, found, missed, stemmed, syntax):
    engine, rule = Engine(), search(text, ["title", "text"], stemmed, syntax=syntax)
    holds = compile_expression(rule.expression)
    assert holds({"title": [found]}) and not holds({"title": [missed]})
    for _ in range(SIGHTINGS + 1):  # the last ones are compiled from a template
        engine.subscribe(rule)
    engine.subscribe(rule | point("lat", "lon").within(meters=5, lat=1, lon=2))  # a check
    for _ in ("without an index", "with one"):
        assert len(engine.match({"title": found})) == SIGHTINGS + 2 and not engine.match({"title": missed})
        engine.rebuild()


@pytest.mark.parametrize(
    ("text", "found", "missed"),
    [
        ("iphone NOT (6 OR 7)", "iPhone 6.1", "iPhone 7"),
        ("iphone (-6 -7)", "iPhone 6.1", "iPhone 6"),
        ("iphone AND (-6)", "iPhone", "iPhone 6"),
        ("-(ios -17)", "iOS 17.4", "iOS 16"),
        ("iphone -6*", "iPhone 7", "iPhone 6.1"),
    ],
)
def test_excluded_numbers_in_groups(text, found, missed):
    rule = search(text, syntax="full")
    assert finds(rule, {"title": found}) and not finds(rule, {"title": missed})


@pytest.mark.parametrize("text", ["", " ", "-", '""', '-"..."', "OR", "& | !", "™", "\u0301", "\ud800", "\0"])
def test_a_text_without_a_word_restricts_nothing(text):
    rule = search(text, fields=FIELDS) & (attr("price") < 5)
    assert finds(rule, {"price": 1}) and not finds(rule, {"price": 9})


@pytest.mark.long
def test_generated_searches_find_what_their_terms_say():
    draw, engine = Random(1), Engine()
    searches = [random_search(draw) for _ in range(300)]
    for at, one in enumerate(searches):
        engine.subscribe(search(one.text, fields=FIELDS), id=str(at))
    engine.rebuild()
    for listing in (random_listing(draw) for _ in range(100)):
        assert {int(id) for id in engine.match(listing)} == {
            at for at, one in enumerate(searches) if one.holds(listing)
        }


@pytest.mark.long
@pytest.mark.parametrize("stemmed", [None, "french"])
@pytest.mark.parametrize("ignore_accents", [False, True])
def test_no_text_is_an_error_or_reaches_the_rest_of_the_rule(stemmed, ignore_accents):
    draw, engine, oracles = Random(2), Engine(), {}
    pieces = [*PIECES, *'""-- \\()`{}\udc80', " OR ", " or ", " TRUE", '") OR (']
    for at in range(400):
        text = "".join(draw.choices(pieces, k=draw.randrange(9)))
        rule = (attr("live") == 1) & search(text, FIELDS, stemmed, ignore_accents)
        engine.subscribe(rule, id=str(at))
        _, stored = engine.describe(str(at), expression=True)["expr"]["and"]
        assert stored["filter"]["text"] == text.replace("\udc80", " ")
        oracles[str(at)] = compile_expression(rule.expression)
    engine.rebuild()
    for _ in range(40):
        event = {"title": "".join(draw.choices(PIECES, k=20)), "live": 1}
        values = {name: [value] for name, value in event.items()}
        assert set(engine.match(event)) == {id for id, holds in oracles.items() if holds(values)}
        assert not engine.match(event | {"live": 0})


def test_half_an_emoji_is_a_space_in_a_search_and_an_error_in_other_filters():
    half = "bike \ud83d"
    for given in (half, {"text": half}):
        assert finds({"and": [{"dialect": "search", "filter": given}]}, {"title": "bike"})
    with pytest.raises(ExpressionError, match="cannot be encoded"):
        Engine().subscribe({"a": [half]}, dialect="eventbridge")


def test_the_text_is_kept_in_every_combination():
    words = search("red -blue", fields=["name"])
    for rule in (
        words,
        ~words,
        (attr("a") == 1) | words | (attr("b") == 2),
        attr("items").all(~words & words),
    ):
        written = to_json(rule)
        assert "red -blue" in json.dumps(written)
        shown = editable(written, DEFAULT_LIMITS)
        assert parse(shown["text"], shown["dialect"]) == written
    rule = attr("items").any(words)
    assert to_expression(to_json(rule)) == rule.expression
    assert finds(rule, {"items": [{"name": "blue"}, {"name": "red"}]})


def test_a_saved_engine_keeps_the_text(tmp_path):
    engine, rule = Engine(), search("road bike", FIELDS, stemmed="english") & (attr("price") < 5)
    engine.subscribe(rule, id="a")
    engine.save(tmp_path / "rules")
    loaded = Engine.load(tmp_path / "rules")
    assert loaded.describe("a", expression=True)["expr"] == rule.written
    assert loaded.match({"title": "Bikes", "text": "road", "price": 1}) == ["a"]


def test_each_line_of_a_file_is_typed_text(tmp_path):
    lines = ['"carbon frame"', '"road bike" -kids', "[new] bike", "-red bike"]
    (tmp_path / "searches.txt").write_text("\n".join(lines))
    engine = Engine()
    for at, item in enumerate(read_subscriptions(tmp_path / "searches.txt", dialect="search")):
        engine.subscribe_many([item | {"id": str(at)}])
    assert engine.match({"a": "new road bike, red", "b": "frame: carbon"}) == ["1", "2"]


@pytest.mark.parametrize(
    "settings", [{"fields": "title"}, {"fields": []}, {"fields": [""]}, {"stemmed": "elvish"}, {"text": None}]
)
def test_wrong_settings_are_refused_whatever_the_text(settings):
    with pytest.raises(ExpressionError):
        search(**{"text": ""} | settings)


@pytest.mark.long
def test_only_thousands_of_different_words_are_too_many():
    assert finds(search("bike " * 50_000, FIELDS), {"text": "bike"})
    words = [f"w{number}" for number in range(15_000)]
    assert finds(search(" ".join(words[:5_000]), FIELDS), {"text": " ".join(words)})
    with pytest.raises(LimitError, match="search"):
        search(" ".join(words), FIELDS)
