"""A preview, `explain` and the commands name the values that a rule cannot read, and no others."""

import json

import pytest

from pubsub_cluster import Engine
from tests.support.commands import run

pytestmark = pytest.mark.usefixtures("interpreted")
NEAR = "POINT(p, q) WITHIN 5 KM OF (1, 2)"
ON_NUMBERS = ["p < 900", "p BETWEEN '1' AND '9'", "NUMBER(p) = 5", "p * 2 > 3", "ALL p (@ < 9)", NEAR]
ON_TIMES = ["p > '2026-03-04T00:00:00Z'", "p >= '2026-03-04'", "p IN ('2026-03-04', '2026-03-05')"]


def warnings(rule, *values):
    found = Engine().preview(rule, [{"p": one, "q": 2} for one in values]).warnings
    return [one for one in found if one.code != "unindexed"]


def codes(rule, *values):
    return [one.code for one in warnings(rule, *values)]


def explained(rule, value):
    engine = Engine()
    return str(engine.explain(engine.subscribe(rule).id, {"p": value, "q": 2}))


@pytest.mark.parametrize("rule", [*ON_NUMBERS, "p > q", "p[0] > q"])
def test_numeric_text_and_gaps_get_no_warning(rule):
    assert not codes(rule, "1.00") and not codes(rule, "1.00", "N/A", "", None, 3)
    assert "holds the" not in explained(rule, "1000.00")


@pytest.mark.parametrize("rule", ON_NUMBERS)
@pytest.mark.parametrize("text", ["850 € VB", "850,00", "2026-01-31T10:00:00Z"])
def test_one_text_that_is_no_number_is_named(rule, text):
    [warning] = warnings(rule, *(one for n in range(100) for one in (n, f"{n}.5")), text)
    assert warning.code == "unread_text" and f'"{text}", which is not read as a number' in warning.message
    assert warning.message in explained(rule, text)
    assert codes(rule, text) == codes(rule, "N/A") == ["type_mismatch"]


@pytest.mark.parametrize("rule", ["p = 1", "p IN (1, 2)", "p != 1", "p = `q`"])
def test_an_equality_with_numeric_text_is_named(rule):
    assert "NUMBER(p)" in warnings(rule, "2.0")[0].message and "NUMBER(p)" in explained(rule, "2.0")
    assert "NUMBER" not in warnings(rule, "N/A")[0].message


def test_an_equality_with_both_kinds_is_named():
    assert codes("p = 1", 2, "2") == ["mixed_types"]


@pytest.mark.parametrize("selector", ["p > 1", "p * 2 > 1", "p > q"])
def test_a_dialect_reads_no_numeric_text(selector):
    assert codes({"dialect": "sql", "filter": selector}, "2") == ["type_mismatch"]


@pytest.mark.parametrize("rule", ON_TIMES)
def test_only_values_that_are_no_times_are_named(rule):
    assert not codes(rule, 1772712000) and not codes(rule, "1772712000000")
    assert not codes(rule, *range(100), 1772712000, "2026-03-05", "unknown")
    for value in 46086, "46086.5", "05.03.2026", "2026-03-05 10:00 CET":
        assert codes(rule, value, "") == ["date_format"]
    assert codes(rule, "unknown") == codes(rule, 0) == ["type_mismatch"]


def test_a_time_compares_with_the_epoch_number_of_another_attribute():
    assert [
        one.code
        for one in Engine().preview("k = 1 AND a < b", {"k": 1, "a": "2026-03-05", "b": 2e9}).warnings
    ] == []


@pytest.mark.parametrize("rule", [*ON_TIMES, f"{ON_TIMES[0]} OR price < 100"])
@pytest.mark.parametrize("text", ["price,p\n5,{}\n", '{{"price": 5, "p": {}}}'])
def test_match_names_a_column_of_other_numbers_under_a_rule_on_times(rule, text, tmp_path):
    (rules := tmp_path / "rules.txt").write_text(f"{rule}\nprice < 100\n")
    (events := tmp_path / "events").write_text(text.format(46086))
    done = run("match", "--rules", rules, events, "--json")
    assert done.exit_code == 1 and done.stderr.count("`p` holds the number 46086") == 1
    assert "date format" in done.stderr
    events.write_text(text.format(1772712000000))
    done = run("match", "--rules", rules, events, "--json")
    assert (done.exit_code, len(done.stdout.splitlines())) == (0, 2) and "`p`" not in done.stderr


def test_a_cell_that_is_read_as_a_number_gets_no_warning(tmp_path):
    (events := tmp_path / "events.csv").write_text("p;q\n850,00;1\n1.050,50;2\n")
    done = run("check", "p > 900 OR p = '850,00'", "--events", events, "--json")
    assert (json.loads(done.stdout)["match_count"], json.loads(done.stdout)["warnings"]) == (2, [])


@pytest.mark.parametrize(
    ("rule", "values", "status"),
    [
        ('p > 40 OR p = "2XL"', ["42", "2XL"], 0),
        ("NOT EXISTS NUMBER(p)", ["42", "850 €"], 0),
        ("p * 2 > 3", ["4", "5 kg"], 0),
        ("p * 2 > 3", ["5 kg"], 1),
        ("p * 2 > 3", [[4, 5], "5 kg"], 1),
        ("p + text > 3", ["5", "5 kg"], 1),
        (NEAR, ["1 N"], 1),
    ],
)
def test_a_strict_check_shows_odd_text_and_fails_only_for_other_faults(rule, values, status):
    events = json.dumps([{"p": one, "q": 2, "text": "seven"} for one in values])
    done = run("check", rule, "--events", events, "--strict")
    assert done.exit_code == status
    assert status or "[unread_text]" in done.output
