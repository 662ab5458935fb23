"""Every row of the operator table in `docs/guides/rules.md` means the same in its three forms."""

import json
import math
import re
from pathlib import Path

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.expression import And, Atom, Expression, Operator, Or, predicates_of
from pubsub_cluster.language.syntax.python_form import any_attribute, attr, point, to_expression
from pubsub_cluster.language.syntax.text_form import parse_text
from tests.support.manual import code_blocks, section

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "rules.md"
NAMES = {"point": point, "attr": attr, "any_attribute": any_attribute, "And": And, "Or": Or, "math": math}


def cells_of(line: str) -> list[str]:
    """Cells of a table's row, without the backquotes of code."""
    cells = [cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
    return [cell[2:-2].strip() if cell.startswith("``") else cell.strip("`") for cell in cells]


def rows() -> list[list[str]]:
    text = PAGE.read_text().partition("## Operators")[2].partition("\n## ")[0]
    return [cells_of(line) for line in text.splitlines() if line.startswith("|")][2:]


def atoms(expression: Expression) -> list[Atom]:
    return [each for each, _ in predicates_of(expression) if isinstance(each, Atom)]


@pytest.mark.parametrize("row", rows(), ids=lambda row: row[0])
def test_the_three_forms_of_a_row_are_equal(row: list[str]) -> None:
    _, text, as_json, python = row
    tree = parse_text(text)
    assert to_expression(json.loads(as_json)) == tree
    assert to_expression(eval(python, dict(NAMES))) == tree


def test_every_operator_has_a_row() -> None:
    trees = [parse_text(row[1]) for row in rows()]
    assert {atom.operator for tree in trees for atom in atoms(tree)} == set(Operator)


@pytest.mark.parametrize("page", ["rules.md", "rule-sets.md"])
@pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
def test_the_examples_of_rules_hold(page: str) -> None:
    text = PAGE.with_name(page).read_text().partition("## Deploying")[0]  # the rest needs a cluster
    exec("".join(code_blocks(text)), {})


def test_precedence_is_as_the_page_says() -> None:
    assert parse_text("a = 1 OR NOT b = 2 AND c = 3") == parse_text("a = 1 OR ((NOT b = 2) AND c = 3)")
    assert parse_text("a in ('x') and b Like 'y*'") == parse_text("a IN ('x') AND b LIKE 'y*'")


def test_tags_stand_for_sequences_and_repeated_text() -> None:
    tagged = {"attr": "a", "op": "in", "value": {"$seq": {"from": 0, "count": 3, "step": 2}}}
    assert to_expression(tagged) == parse_text("a IN (0, 2, 4)")
    pieces = {"attr": "a", "op": "=", "value": {"$str": [["ab", 3]]}}
    assert to_expression(pieces) == parse_text('a = "ababab"')


def test_sql_habits_get_the_documented_hints() -> None:
    assert parse_text(r"a = 'it\'s'") == parse_text('a = "it\'s"')
    assert parse_text("NOT EXISTS gate") == parse_text("gate NOT EXISTS")


def test_the_table_of_numbers_dates_and_text_is_true():
    rows = re.findall(
        r"(?m)^\| `(.+?)` \| (.+) \| (.+) \|$", section("guides/rules", "Numbers, dates and text")
    )
    assert rows
    for rule, *cells in rows:
        (engine := Engine()).subscribe(rule)
        for is_match, cell in zip((True, False), cells, strict=True):
            for value in json.loads(f"[{cell.replace('`', '')}]"):
                assert bool(engine.match({rule.split()[0]: value})) is is_match, (rule, value)
