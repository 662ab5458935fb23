"""Which written forms of a word a search finds."""

from random import Random
from uuid import UUID

import pytest

from pubsub_cluster import Engine, ExpressionError, search
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.subscription import ExpressionReader

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

REQUEST = "9f404c1e-77ab-4c2d-8e1f-5a6b7c8d9e0f"


def check(typed, found, missed, stemmed="english", syntax="full", **options):
    rule, engine = search(typed, ["title", "text"], stemmed, syntax=syntax, **options), Engine()
    engine.subscribe(rule)
    oracle = compile_expression(rule.expression)
    assert [text for text in found + missed if oracle({"text": [text]})] == found
    assert [text for text in found + missed if engine.match({"text": text})] == found


@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize(
    ("typed", "found", "missed"),
    [
        ("401", ["HTTP401"], ["user 7c9e2fa401bd48e3a6f05d1c8b7e9a23", "0x7C9E2FA401BD"]),
        ("error -404", [f"error req-{REQUEST}"], ["error E404"]),
        ("db", ["db01-3f7ab29c41e8"], ["commit 3f7db29c41e8"]),
        (REQUEST, [f"req-{REQUEST}", REQUEST.upper(), REQUEST.replace("-", "_")], [REQUEST[:-1]]),
        ("77ab 9f404* 4c2d-8e1f", [REQUEST], []),
        ('"wifi 9f404c1e"~1', [f"Wi-Fi {REQUEST}"], []),
        ("3f7db29c41e8", ["v1-g3f7db29c41e8", "0x3f7db29c41e8"], []),
        ("3080 128gb 1234567890", ["RTX3080Ti 128 GB DE1234567890"], []),
    ],
)
def test_an_id_is_not_cut(typed, found, missed, stemmed):
    check(typed, found, missed, stemmed)


def test_no_uuid_has_a_short_number():
    draw = Random(0)
    ids = [str(UUID(int=draw.getrandbits(128))) for _ in range(50)]
    check(" OR ".join(map(str, range(10))), [], ids)


@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize(
    ("typed", "found", "missed"),
    [
        ("Shell", ["Shell's"], ["She'll come", "SHE\u2019LL"]),
        ("ID OR IV OR wedding", ["id"], ["I'd go", "I've gone", "We'd go"]),
        ("come -shell", ["She'll come"], ["come, Shell"]),
        ("shel* W/1 come", ["shells come"], ["She'll come"]),
        ('"she\'ll com*"', ["She\u2019ll come"], ["Shell comes", "she comes"]),
        ("she she'll", ["She'll"], ["she shell"]),
        ("youre dont Sad", ["You're, don't, Sa'd"], []),
    ],
)
def test_a_contraction_is_not_another_word(typed, found, missed, stemmed):
    check(typed, found, missed, stemmed)


def test_the_simple_syntax_closes_up_every_contraction():
    check("Shell", ["She'll"], [], syntax="simple")


@pytest.mark.long
@pytest.mark.parametrize(
    ("typed", "found", "missed"),
    [
        ("US election", ["the U.S. election", "us election"], ["election"]),
        ("U.S.", ["US", "u.s.", "US-led", "the US's"], ["us", "Us"]),
        ("u.k. AI", ["A.I. in the UK"], []),
        ("us OR AT OR UK*", [], ["U.S.", "a T-shirt", "U.K."]),
        ('"U.S. elections"', ["US elections"], ["give us elections", "elections in the US"]),
        ('"US elect*"', ["U.S. elections"], ["U.S. and elections"]),
        ("(US OR UK) W/1 trade", ["trade with U.K."], ["trade is not with U.K."]),
        ("U.S. W/1 trade", ["trade with US"], ["trade with us"]),
        ("trade -US -U.K.", ["U.S. trade", "UK trade"], ["US trade", "U.K. trade"]),
        ("NOT (trade -US)", ["U.S. trade"], ["trade"]),
        ("title:US", [], ["U.S."]),
        (
            "ML",
            ["ML engineer", "M.L.", "size M/L by M.L"],
            ["Jacket, size M/L", "M L", "M,L", "HTM.L"],
        ),
        ("AT", ["A.T. Kearney"], ["Buy A T-Shirt"]),
        (
            "US",
            ["U. S. Steel", "U.S.A.", "anti-U.S.-led", "the U.S.'s", "\uff35\uff0e\uff33"],
            ["U..S", "u.s."],
        ),
        ('"ML jacket"', ["M.L. jacket"], ["M/L jacket"]),
        ("ML W/2 jacket", ["jacket by M.L."], ["Jacket, size M/L"]),
        ("US", ["日本 語 " * 200 + "2.5 U.S."], ["U/S 日本 語. " * 200]),
    ],
)
def test_an_abbreviation_is_found_with_and_without_points(typed, found, missed):
    check(typed, found, missed)


def test_abbreviations_do_not_take_a_search_over_the_limits():
    assert search(
        " ".join(f'"US {number}"' for number in range(400)), list("abcdefghij"), syntax="full"
    ).expression


@pytest.mark.parametrize("syntax", ["simple", "full"])
@pytest.mark.parametrize(
    ("typed", "found", "missed"),
    [
        ('"Marketing" plans', ["MARKETING plan", "marketing plan"], ["market plans"]),
        ('"AIDS" OR "Boeing" OR "engineer"', ["AIDS"], ["foreign aid", "aids", "the BoE", "Diesel engine"]),
        ("“WHO”", ["the WHO's"], ["who", "Who"]),
        ("WHO", ["who"], []),
        ('laptop -"used" -"IT"', ["laptop, easy to use it"], ["Used laptop", "IT laptop"]),
        ('"WHO report"', ["WHO Report"], ["who report", "WHO reports"]),
        ('"Plan B" "cafe"', ["plan b Café"], []),
        ('bikes "bikes"', ["bikes"], ["bike"]),
        ('-"IOS 6"', ["IOS 6.1"], ["IOS 6"]),
    ],
)
def test_exact_quotes(typed, found, missed, syntax):
    check(typed, found, missed, syntax=syntax, exact_quotes=True, match_case=True)


@pytest.mark.parametrize(
    ("typed", "found", "missed"),
    [
        ('"US"', ["US", "U.S."], ["us"]),
        ('"WHO reports"~1', ["Reports by WHO"], ["who reports", "WHO report"]),
        ('("Marketing" OR sale) W/1 plans', ["marketing plan", "sales plan"], ["market plans"]),
        ('("WHO" OR "UN") W/1 "aid"', ["UN aid"], ["who aid"]),
        ('"renew* sources"', ["renewable sources"], ["renewable source"]),
    ],
)
def test_exact_quotes_with_operators(typed, found, missed):
    check(typed, found, missed, match_case=True)


def test_exact_quotes_are_stored_only_if_given():
    assert search("a").written["filter"] == {"text": "a", "ignore_accents": True}
    check('"Marketing" "WHO"', ["who markets"], [], exact_quotes=False)
    with pytest.raises(ExpressionError, match="exact_quotes"):
        search("a", exact_quotes="no")


@pytest.mark.long
def test_templates_keep_the_forms_apart():
    draw, reader = Random(0), ExpressionReader()
    parts = ["US", "U.S.", '"US"', '"US aid"', '-"WHO aid"', "aid", '"aid"', '"UN aid"~1', "OR", "W/1"]
    for _ in range(200):
        options = {"syntax": draw.choice(["simple", "full"]), "exact_quotes": draw.random() < 0.7}
        options["match_case"] = True
        rule = search(
            " ".join(draw.choices(parts, k=3)), ["a", "b"], draw.choice([None, "english"]), **options
        )
        expected = normalise(rule.expression)
        assert all(reader.normalised(rule.written) == expected for _ in range(4)), rule.written


@pytest.mark.parametrize("syntax", ["simple", "full"])
def test_without_match_case_exact_quotes_only_turn_off_stems(syntax):
    engine = Engine()
    for typed in '"NATO"', '"PS5"', '"IKEA Billy"', '"Marketing"', 'ikea -"NATO"':
        for match_case in True, False:
            rule = search(typed, ["t"], "english", syntax=syntax, exact_quotes=True, match_case=match_case)
            engine.subscribe(rule, id=f"{typed} {match_case}")
    found = engine.match({"t": "Nato markets a Ps5 on an Ikea Billy"})
    assert found == ['"NATO" False', '"PS5" False', '"IKEA Billy" False', 'ikea -"NATO" True']
