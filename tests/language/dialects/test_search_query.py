"""The full syntax of a search, and its warnings."""

import json
import re
import warnings
from random import Random

import pytest
from click.testing import CliRunner

from pubsub_cluster import Engine, ExpressionError, attr, search
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language.compiler.from_template import TemplateCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.dialects import search_query
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from tests.support.full_searches import FIELDS, random_query
from tests.support.words import PIECES

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

SIGNS = [
    *'""--  \\(())**~|!?^_[\udc80',
    '"~2',
    " OR ",
    " or ",
    " AND ",
    " NOT ",
    " W/1 ",
    " title:",
    " live:",
    "&&",
]


def finds(text, event, stemmed=None):
    rule = search(text, FIELDS, stemmed)
    return compile_expression(rule.expression)({name: [value] for name, value in event.items()})


def messages(text):
    made = Engine().subscribe(search(text, FIELDS) & (attr("live") == 1))
    return [one.message for one in made.warnings if one.code == "search_syntax"]


@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize(
    ("text", "found", "missed"),
    [
        ("battery AND recycling", "Battery recycling", "battery and"),
        ("python NOT senior", "Junior Python developer", "Senior Python developer, not remote"),
        ("python -(senior OR lead)", "python", "lead python"),
        ("bike -(kids children)", "kids bike", "bike for kids, children"),
        ("bike (-kids)", "bike", "kids bike"),
        ("bike && !kids", "bike", "kids bike"),
        ("NOT NOT bike", "bike", "car"),
        ("(data engineer) OR (web developer)", "data engineer", "data developer"),
        ("data AND engineer OR web AND developer", "data engineer", "data developer"),
        ("bike red or blue", "blue bike", "blue"),
        ("red OR blue NOT car", "red", "red car"),
        ("sofa|couch", "couch", "chair"),
        ("bague or", "bague en or", "bague"),
        ('"NOT" -AND', "not", "not and"),
        ("pharmaceutical*", "Pharmaceuticals", "biopharmaceutical"),
        ("énergi*", "L'Energie", "synergie"),
        ('"sol* pow"*', "solar power", "power solar"),
        ('"solar power"~2^5', "power from the solar", "solar a b c power"),
        ('"solar power"~0', "solar power", "power solar"),
        ("solar W/3 subsid*", "Subsidies for rooftop solar", "solar a b c d subsidy"),
        ('(wind OR "solar power") NEAR/1 farm*', "farms for solar power", "power solar farm"),
        ("wifi", "Wi-Fi-Router", "wi fi"),
        ("wi-fi", "WiFi", "fi wi"),
        ("e-bike", "Ebike", "bike"),
        ("128gb", "128 GB", "128 MB"),
        ("rtx 3080", "RTX3080", "RTX30800"),
        ("ルイヴィトン", "ルイ・ヴィトン", "ルイ。ヴィトン"),
        ("ルイ・ヴィトン", "ルイヴィトン", "ヴィトン"),
        (r"c\+\+ \(a\* \-b", "C++ a b", "C++ ab b"),
        ("120*60 10:30", "120*60 at 10:30", "1200 60 at 10:30"),
        ("10~20", "10~20 kg", "20~10"),
        ('"Sofa | Oak"', "Sofa | Oak", "oak sofa"),
        ("a\\|b", "a|b", "a"),
        ('"a b"^3~2', "a x b", "a"),
        ('"a b"~2.0', "a x b", "a"),
        ("a^2|(b)^3&&c", "a", "b"),
        ('"x^2 y"', "x^2 y", "x y"),
        ('"a"OR"b c"', "b c", "c b"),
        ('a NOT"b c"', "a c b", "a not b c"),
        ('bike -["for parts"]', "bike", "bike for parts"),
        ("bike NOT € red", "red bike", "bike"),
        ("50m2", "50 m²", "50 m"),
        ("कक्षा 10", "कक्षा10", "कक्षा100"),
        ("(re)-use", "re-use", "re"),
        ("bike OR () -& -() red", "red bike", "red"),
    ],
)
def test_what_a_text_finds(text, found, missed, stemmed):
    assert finds(text, {"title": found}, stemmed)
    assert not finds(text, {"title": missed, "other": found}, stemmed)
    assert messages(text) == []


def test_only_the_given_fields_can_be_chosen():
    for text in ("title:red", 'Title: "red"', "title:(red OR blue)", "text:(title:re*)", "red -text:red"):
        assert finds(text, {"title": "red"}) and not finds(text, {"text": "red"}), text
    assert finds("secret:red", {"text": "Secret: red"}) and not finds("secret:red", {"secret": "red"})
    assert search("secret:red", syntax="full").expression.attribute is None


@pytest.mark.parametrize(
    ("text", "found", "cited"),
    [
        ("price:5", "price 5", "price:"),
        ("ps5~2", "ps5", "ps5~2"),
        ("wom?n", "women", "wom?n"),
        ("*bike", "bike", "*bike"),
        ("[1 TO 5]", "1 to 5", "TO"),
        ("bike AND", "bike", "AND"),
        ("(bike", "bike", "("),
        ("NOT title:* bike", "bike", "title:*"),
        ("?ike", "ike", "?ike"),
        ("a /3 b", "a 3 b", "/3"),
        ("(title:a OR b) W/3 c", "b c", "W/3"),
        ("bike)", "bike", ")"),
        ("(a b) W/1 c", "a b x y c", "W/1"),
        ('"a b"~5000', "b a", "~5000"),
    ],
)
def test_what_is_not_supported_gets_a_warning(text, found, cited):
    (message,) = messages(text)
    assert message.startswith(f"`{cited}` ") and finds(text, {"text": found})


def test_a_warning_fails_nothing(tmp_path):
    rule = search("a AND", FIELDS)
    (tmp_path / "rules.ndjson").write_text(json.dumps({"id": "a", "expr": rule.written}))
    result = CliRunner().invoke(cli, ["check", "--strict", str(tmp_path / "rules.ndjson")])
    assert result.exit_code == 0 and "search_syntax" in result.output
    with warnings.catch_warnings(record=True):
        warnings.simplefilter("error")
        assert Engine().subscribe(rule).warnings


def test_the_syntax_is_named_in_a_rule_only_if_it_was_given():
    assert "syntax" not in search("a").written["filter"]
    with pytest.raises(ExpressionError, match="full"):
        search("a", syntax="lucene")


@pytest.mark.long
@pytest.mark.parametrize(("stemmed", "ignore_accents"), [(None, False), ("french", True), ("turkish", False)])
def test_no_text_is_an_error_or_reaches_the_rest_of_the_rule(stemmed, ignore_accents):
    draw, engine, oracles = Random(2), Engine(), {}
    for at in range(600):
        text = "".join(draw.choices(PIECES + 2 * SIGNS, k=draw.randrange(12)))
        rule = (attr("live") == 1) & search(text, FIELDS, stemmed, ignore_accents, "full")
        engine.subscribe(rule, id=str(at))
        oracles[str(at)] = compile_expression(rule.expression)
    engine.rebuild()
    for _ in range(30):
        event = {name: "".join(draw.choices(PIECES, k=20)) for name in FIELDS} | {"live": 1}
        values = {name: [value] for name, value in event.items()}
        assert set(engine.match(event)) == {id for id, holds in oracles.items() if holds(values)}
        assert not engine.match(event | {"live": 0})


@pytest.mark.long
@pytest.mark.parametrize("piece", ["(", "a b OR c AND d W/1 -(", "NOT ", "title:", "a W/9 ", "a* ", "a", "9"])
def test_long_and_deep_texts_are_no_error(piece):
    for around in ("{}a*", '"{}"~3', '"a b"~{}', '"{}*"'):
        rule = search(around.format(piece * 5_000), FIELDS, syntax="full")
        Engine().subscribe(attr("items").any(~rule))


def test_templates_give_the_form_of_the_general_compiler():
    draw, compiler, count = Random(3), TemplateCompiler(EMPTY_SCHEMA, DEFAULT_LIMITS), 0
    for _ in range(600):
        rule = search(random_query(draw, 1)[0], FIELDS, "english", syntax="full")
        if form := compiler.normal_form(rule.written):
            assert form == normalise(rule.expression), rule.written
            count += 1
    assert count > 200


def test_plain_texts_mean_what_the_parser_says(monkeypatch):
    rng, pieces = Random(1), ["a", "b", "or", "OR", "TO", "6", "*", "-", "-", " ", " ", " -a ", " b "]
    texts = ["".join(rng.choices(pieces, k=rng.randrange(6))) for _ in range(2_000)]
    quick = [search_query.parse_query(text, ()) for text in texts]
    monkeypatch.setattr(search_query, "_NOT_PLAIN", re.compile(""))
    assert quick == [search_query.parse_query(text, ()) for text in texts]
