"""The linter finds each likely mistake on every compilation path, and nothing in sound subscriptions."""

from __future__ import annotations

import re
from typing import Any

import pytest

from pubsub_cluster import Attribute, Engine, Schema, SubscriptionWarning, attr
from pubsub_cluster.language.lint.findings import COST_CODE
from pubsub_cluster.language.lint.linter import lint
from tests.support.manual import before, section

GUIDE = before("guides/checking", "What rules cost") + section("guides/checking", "Reference: warnings")
SCHEMA = Schema((Attribute("seen", "timestamp"), Attribute("labels", "string")))
MISTAKES = [
    *re.findall(r"(?m)^\| `(\w+)` \| `([^`]+)` \|", GUIDE),
    *[("sql_wildcard", text) for text in ("a LIKE 'B_rlin'", "a NOT LIKE 'shop.%'", "ALL x (a LIKE 'b%')")],
    *[("bare_word", f"a != {word}") for word in ("None", "$200", "budget-10", "CURRENT_TIMESTAMP")],
    ("bare_word", "ANY items (sku = abc)"),
    ("interval_as_list", "city in ['Amster]dam', 'Paris']"),
    *[
        ("stray_word", text)
        for text in ("Alerts", "bike or car", "(a = 'b' || c) AND d > 1", "ANY x (a = 'b' OR c)")
    ],
    ("path_escape", r"ALL x (a = 'C:\temp')"),
    ("number_as_string", "ALL x (a > '10')"),
    ("odd_name", "ALL x (a: = 1)"),
    ("repeated_scope", "ANY tags (tags = 'a')"),
    ("odd_name", "$.price > 100"),
    ("timestamp_as_string", "ts < '2026-03-05 12:00:00'"),
    ("timestamp_unit", "seen > 1767225600"),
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
        attr("a").like("x%"),
        attr("a").like("y%"),
        attr("a") > "1",
        (attr("a") == attr("b")) & (attr("c") == 1),
    ]
    with pytest.warns(SubscriptionWarning) as caught:
        Engine().subscribe_many({"expr": each} for each in conditions)
    assert [each.filename for each in caught] == [__file__] * 2


@pytest.mark.parametrize(
    ("window", "text"),
    [
        ({"valid_until": 1893456000}, "1970.*microseconds"),
        ({"valid_from": 1893456000_000}, "1970"),
        ({"valid_from": 1893456000 * 10**9}, "years away"),
        ({"valid_until": "2001-01-01"}, "expired"),
    ],
)
def test_valid_windows_give_no_warning(window: dict[str, Any], text: str) -> None:
    with pytest.warns(SubscriptionWarning, match=text):
        Engine().subscribe("a = 1", **window)
    assert not Engine(injected_clock=True).subscribe("a = 1", **window).warnings


def test_messages_escape_control_characters() -> None:
    (finding,) = lint("`\x1b[2J` = b")
    assert finding.message.isprintable()


@pytest.mark.parametrize(
    ("text", "value", "codes"),
    [
        ("p WITHIN 5 km OF (1, 2)", {"lat": 1, "lon": 2}, ["type_mismatch"]),
        ("p WITHIN 5 km OF (1, 2)", {"type": "Point", "coordinates": [2, 1]}, []),
        ("POINT(p.lat, p.lon) WITHIN 5 km OF (1, 2)", {"lat": "1", "lon": "2"}, ["type_mismatch"]),
        ("p * 2 > 1", [1, 2], ["several_values"]),
        ("p[0] * 2 > 1 AND ANY p (@ * 2 > 1)", [1, 2], []),
    ],
)
def test_a_preview_finds_values_that_cannot_be_computed_with(text: str, value: Any, codes: list[str]) -> None:
    assert [each.code for each in Engine().preview(text, [{"p": value}]).warnings] == codes
