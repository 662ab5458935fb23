"""The linter finds each likely mistake on every compilation path, and nothing in sound subscriptions."""

from typing import Any

import pytest

from pubsub_cluster import Attribute, Engine, Schema, SubscriptionWarning, attr
from pubsub_cluster.language.lint.findings import COST_CODE
from pubsub_cluster.language.lint.linter import lint

SCHEMA = Schema((Attribute("seen", "timestamp"), Attribute("labels", "string")))
MISTAKES = [
    ("stray_word", "colour = 'red' OR blue"),
    ("ascii_boundary", r"title MATCHES '\bcafé\b'"),
    ("never", "city IN ()"),
    ("empty_range", "a = 1 OR price BETWEEN 200 AND 100"),
    ("contradiction", "price > 200 AND price < 100"),
    ("unindexed", "status != 'ok'"),
    *[
        ("stray_word", text)
        for text in ("alerts", "bike or car", "(a = 'b' || c) AND d > 1", "ANY x (a = 'b' OR c)")
    ],
    ("contradiction", "a = 5 AND a > 10"),
    ("contradiction", "a > '2026-03-05' AND a < '2026-03-01'"),
    ("contradiction", "city = 'a' AND city = 'b'"),
    ("contradiction", "a >= 1 AND a < 1 AND (b = 1 OR c = 1)"),
]
SOUND = [
    "a LIKE '*100%'", "a = '5%'", "a = `b`", "a = labels", "a IN [1, 3)", "a = 'b IN [1, 3]' OR c = 1",
    "a >= 1 AND a <= 1", "a = 1 OR a = 2", "a = 1 AND NOT a = 2", "a PREFIX '10'", "a = '1.2.3'",
    "a > '2026-01-01'", "seen > '2026-01-01T00:00:00Z'", r"a = r'C:\temp'", r"a = 'one\ntwo'", "`a:` = 1",
    "labels = 'a' AND labels = 'b'", "ANY x (a = 1) AND ANY x (a = 2)", "x[0] = 1 AND x[1] = 2",
    "ANY x (a = 'b_c' IGNORE CASE)", "a + 1 > b", "`urgent`", "urgent = TRUE", "user.isAdmin", "NOT urgent",
    "p WITHIN 5 km OF (52.5, 13.4)", "ANY x (`x` = 1)", "x[0].x = 1",
    "a = 'b' AND urgent", "a = 'b' OR is_late", "a = 'b' OR c = TRUE", "a = \"'b' OR c)\" AND d",
]  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize(("code", "text"), [*MISTAKES, *[(None, text) for text in SOUND]])
def test_each_mistake_gets_its_finding(code: str | None, text: str) -> None:
    engine = Engine(SCHEMA)
    results = engine.subscribe_many([{"id": id, "expr": text} for id in "ab"])
    results += [engine.subscribe(text), engine.update("a", text)]
    assert code == COST_CODE or [one.code for one in lint(text, SCHEMA)] == ([code] if code else [])
    for findings in (result.warnings for result in results):
        codes = [finding.code for finding in findings if finding.code != COST_CODE or code == COST_CODE]
        assert codes == ([code] if code else [])


def test_a_bulk_call_warns_once_per_kind_at_the_caller() -> None:
    conditions = [
        (attr("a") > 2) & (attr("a") < 1),
        (attr("b") > 2) & (attr("b") < 1),
        attr("a").is_in([]),
        (attr("a") == attr("b")) & (attr("c") == 1),
    ]
    with pytest.warns(SubscriptionWarning) as caught:
        Engine().subscribe_many({"expr": each} for each in conditions)
    assert [each.filename for each in caught] == [__file__] * 2


def test_a_past_window_gets_a_warning_unless_the_clock_is_injected() -> None:
    with pytest.warns(SubscriptionWarning, match="expired"):
        Engine().subscribe("a = 1", valid_until="2001-01-01")
    assert not Engine(injected_clock=True).subscribe("a = 1", valid_until="2001-01-01").warnings


@pytest.mark.parametrize("around", ["{}", "a = 1 AND {}", "{} OR a = 1", "ALL x ({})"])
@pytest.mark.parametrize(
    ("test", "count"),
    [
        *[(test, 1) for test in (r"'\bcafé\b'", r"'\b(café|tea)\b'", r"'(?i)\b(?:oil|énergi)'")],
        *[(test, 0) for test in (r"'\bcafés\b'", r"'\bcafé\b' IGNORE ACCENTS", r"r'é\\b'")],
    ],
)
def test_a_word_boundary_at_a_letter_outside_ascii_gets_a_warning(test: str, count: int, around: str) -> None:
    assert [one.code for one in lint(around.format(f"t MATCHES {test}"))] == ["ascii_boundary"] * count


def test_messages_escape_control_characters() -> None:
    (finding,) = lint("`\x1b[2J` > 2 AND `\x1b[2J` < 1")
    assert finding.message.isprintable()


@pytest.mark.parametrize(
    ("text", "value", "codes"),
    [
        ("p WITHIN 5 km OF (1, 2)", {"lat": 1, "lon": 2}, ["type_mismatch"]),
        ("p WITHIN 5 km OF (1, 2)", {"type": "Point", "coordinates": [2, 1]}, []),
        ("POINT(p.lat, p.lon) WITHIN 5 km OF (1, 2)", {"lat": "1", "lon": "2"}, []),
        ("POINT(p.lat, p.lon) WITHIN 5 km OF (1, 2)", {"lat": "north", "lon": "2"}, ["type_mismatch"]),
        ("p * 2 > 1", True, ["type_mismatch"]),
        ("p * 2 > 1", [1, 2], ["several_values"]),
        ("p[0] * 2 > 1 AND ANY p (@ * 2 > 1)", [1, 2], []),
    ],
)
def test_a_preview_finds_values_that_cannot_be_computed_with(text: str, value: Any, codes: list[str]) -> None:
    assert [each.code for each in Engine().preview(text, [{"p": value}]).warnings] == codes
