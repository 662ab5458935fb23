"""Budgets refuse expensive new subscriptions, but neither stored ones nor real rules."""

import tracemalloc
from typing import Any

import msgspec
import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base import budget
from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.subscriptions.compiler_process import Outcome
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import ExpressionReader, compile_within_budget
from pubsub_cluster.language.syntax.json_form import expression_to_json
from pubsub_cluster.language.syntax.text_form import format_text, parse_text
from tests.support.input_fuzz import TARGETS, fuzz
from tests.support.scale import scaled
from tests.support.shared_data import needs_rules, sigma_rule_set

LIMITS = Limits(nodes_per_subscription_max=100, string_size_bytes_max=1_000)
EXPENSIVE = {
    "pattern_cost_max": " OR ".join(rf't MATCHES "\\pL{{3}}{n}"' for n in range(4)),
    "expanded_size_max": {"attr": "s", "op": "in", "value": [{"$str": [["x", 990 + n]]} for n in range(9)]},
    "nodes_per_subscription_max": " OR ".join(["(" * 50 + "a = 1" + ")" * 50] * 50),
}


@pytest.mark.parametrize(("name", "expression"), EXPENSIVE.items(), ids=list(EXPENSIVE))
def test_only_new_subscriptions_are_refused(
    name: str, expression: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "PATTERN_COST_MAX", 10_000)
    engine = Engine(limits=LIMITS)
    for _ in range(3):  # warm caches must not let it through
        with pytest.raises(LimitError) as caught:
            engine.subscribe(expression)
        assert caught.value.fields["limit_name"] == name
    assert ExpressionReader(limits=LIMITS).form_of(msgspec.json.encode(expression)).predicates


@pytest.mark.parametrize(
    ("patterns", "cause"),
    [
        (["[" + "[:" * 40_000 + "x]"], "characters in a regular expression"),
        ([f"[{'[:' * 3_000}{n}]" for n in "ab"], "instructions in the regular expressions"),
        (["(" + "a" * 10_000], "does not compile"),
    ],
)
def test_a_long_pattern_is_refused_briefly(
    patterns: list[str], cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "PATTERN_COST_MAX", 15_000)
    with pytest.raises(PubSubError, match=cause) as caught:
        Engine().subscribe({"or": [{"attr": "a", "op": "matches", "value": one} for one in patterns]})
    assert len(str(caught.value)) < 1_000


def test_a_long_string_is_parsed_in_little_memory() -> None:
    text = f's = "{"x" * 1_000_000}"'
    tracemalloc.start()
    try:
        parse_text(text)
        assert tracemalloc.get_traced_memory()[1] < 10 * len(text)
    finally:
        tracemalloc.stop()


@pytest.mark.long
@pytest.mark.parametrize("name", TARGETS)
def test_damaged_input_raises_only_typed_errors(name: str) -> None:
    outcomes = fuzz(TARGETS[name], count := scaled(1_000), seed=1)
    assert outcomes["accepted"] > 0
    assert (outcomes["accepted"] == count) == (name == "search")  # in which any text is valid


@needs_rules
@pytest.mark.long
@pytest.mark.xdist_group("sigma")
@pytest.mark.parametrize("stride", [10, pytest.param(1, marks=pytest.mark.slow)])
def test_sigma_rules_need_a_fraction_of_the_budget(stride: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Takes the longest rules, all with a regular expression, and one in `stride` of the others."""
    monkeypatch.setattr(budget, "PATTERN_COST_MAX", budget.PATTERN_COST_MAX // 5)
    monkeypatch.setattr(budget, "TOKENS_PER_NODE", budget.TOKENS_PER_NODE // 4)
    rules = {format_text(rule.expression): rule for rule in sigma_rule_set().rules}
    for rank, text in enumerate(sorted(rules, key=len, reverse=True)):
        if rank > 10 and rank % stride and " MATCHES " not in text:
            continue
        for written in (text, expression_to_json(rules[text].expression)):
            expression = msgspec.json.encode(written)
            outcome = Outcome(compile_within_budget(expression, EMPTY_SCHEMA, Limits()))
            assert msgspec.msgpack.decode(msgspec.msgpack.encode(outcome), type=Outcome) == outcome


def test_a_stored_rule_above_a_limit_can_be_loaded_paused_and_resumed(monkeypatch, tmp_path):
    rule = f's MATCHES "[{"ab" * 33_000}]x"'
    with monkeypatch.context() as earlier:
        earlier.setattr(budget, "PATTERN_LENGTH_MAX", 1 << 20)
        engine = Engine()
        engine.subscribe(rule, id="long")
        engine.save(tmp_path / "saved")
    engine = Engine.load(tmp_path / "saved")
    for enabled in False, True:
        engine.update("long", enabled=enabled)
        assert engine.match({"s": "ax"}) == ["long"] * enabled
    with pytest.raises(LimitError, match="characters in a regular expression"):
        engine.subscribe(rule)
