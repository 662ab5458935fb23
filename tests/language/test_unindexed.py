"""A subscription that is tested on every event gets a warning, on every compilation path; no other does."""

import itertools
import warnings

import pytest

from pubsub_cluster import Engine, SubscriptionWarning
from pubsub_cluster.language.lint import unindexed
from pubsub_cluster.language.lint.findings import COST_CODE
from pubsub_cluster.language.lint.unindexed import UNINDEXED, Unindexed

KEYS = [
    "k = 1", "k IN (1, 2)", "k > 5", "k PREFIX 'a'", "k IN_NETWORK '10.0.0.0/8'", "k = 'a' IGNORE CASE",
    "k CONTAINS WORDS 'red car'", "k LIKE '*/cart/*'", "k MATCHES 'time[a-z]+'", "ANY k (v = 1 AND w != 2)",
    "k WITHIN 5 km OF (52.5, 13.4)", "NOT ALL k (NOT v = 1)", "k[0] = 1",
]  # fmt: skip
CATCH_ALLS = ["a EXISTS", "a EXISTS AND b EXISTS", "a LIKE '*'", "a MATCHES '.*'", "a EXISTS OR k = 1"]
FURTHER = {
    unindexed.NEGATION: [
        "NOT a = 1", "a NOT IN (1, 2)", "a != 'x' IGNORE CASE", "NOT a CONTAINS 'x'", "NOT ANY x (a = 1)",
        "ANY x (NOT a = 1)", "NOT p WITHIN 5 km OF (52.5, 13.4)", "a + 1 != 2", "a EXISTS AND b != 1",
        "a != TRUE", "a != '2026-03-05'", "ANY x (a != 1)", "a > 1 OR a != 0",
    ],
    unindexed.PATTERN: ["a LIKE '???'", "ANY x (a MATCHES '[0-9]+')"],
    unindexed.TWO_VALUES: ["a + 1 > b * 2", "ANY x (a > `b`)"],
    unindexed.NESTED_TERM: ["ANY x (a * 2 > 5)", "NOT a * 2 > 5"],
    unindexed.STRUCTURE: ["a IS PRESENT", "a IS NULL"],
}  # fmt: skip
CASES = [(one, text) for one in UNINDEXED for text in (one.example, *FURTHER.get(one, ()))]
MANY_CLAUSES = " AND ".join(f"(m{at} != 1 OR n{at} = 1)" for at in range(12))


def cost_findings(text: str) -> list[str]:
    """Return the warnings about cost, after checking that all ways to subscribe agree on them."""
    engine = Engine()
    results = [*engine.subscribe_many([{"expr": text}] * 3), *engine.subscribe_many([{"expr": text}] * 40)]
    results.append(engine.subscribe(text))
    found = engine.preview(text, []).warnings
    assert {tuple(one.warnings) for one in results} == {found}
    return [finding.message for finding in found if finding.code == COST_CODE]


@pytest.mark.long
@pytest.mark.parametrize(("cause", "text"), CASES, ids=[text for _, text in CASES])
def test_an_unindexed_condition_is_reported_unless_its_branch_has_a_key(cause: Unindexed, text: str) -> None:
    assert cost_findings(text) == cost_findings(f"k = 1 OR ({text})") == [cause.finding().message]
    for key in [*KEYS, "k * 2 > 5", "5 < NUMBER(k)"]:
        assert not Engine().subscribe(f"({text}) AND {key}").warnings
    assert not cost_findings(f"({text}) AND k = 1")


def test_indexed_rules_and_catch_alls_get_no_warning() -> None:
    for text in [*KEYS, *CATCH_ALLS, *map(" OR ".join, itertools.pairwise(KEYS))]:
        assert not cost_findings(text), text
    assert not Engine().subscribe({"and": []}).warnings


def test_a_rule_with_too_many_clauses_is_judged_as_a_program() -> None:
    assert Engine().subscribe(MANY_CLAUSES).clauses == 0
    assert cost_findings(MANY_CLAUSES) == [unindexed.NEGATION.finding().message]
    assert not cost_findings(f"{MANY_CLAUSES} AND (k = 1 OR k MATCHES 'time[a-z]+')")


def test_a_pattern_is_parsed_only_if_the_rule_has_nothing_else(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unindexed, "needles_of", None)
    assert not cost_findings("a MATCHES '[0-9]+' AND k = 1")
    assert not cost_findings(f"a MATCHES '[0-9]+' AND k = 1 AND {MANY_CLAUSES}")


def test_the_warning_is_shown_once_per_call_and_never_raised() -> None:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("error")
        Engine().subscribe_many({"expr": f"a != {number}"} for number in range(100))
        with pytest.raises(SubscriptionWarning, match="contradiction"):
            Engine().subscribe("a > 2 AND a < 1")
    assert [(one.category, one.filename) for one in caught] == [(SubscriptionWarning, __file__)]
