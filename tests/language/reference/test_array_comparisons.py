"""Two arrays compare as the pairwise definition says, without trying every pair."""

import math
import random
from collections.abc import Callable

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language import arithmetic
from pubsub_cluster.language.arithmetic import COMPARE, sides_compare
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.expression import Operator, Reading
from pubsub_cluster.language.reference.normal_form import form_holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import compile_within_budget

NUMBERS = [0, -0.0, 1, 1.0, 1.5, -1, 2**53 + 1, 2.0**53, 2**64, 2**64 + 1, 2.0**64, math.inf, -math.inf]
VALUES = [*NUMBERS, True, False, "", "1", "01.5", "a", "A", "é", "\uffff", "\U0001f600"]
TIMES = ["2026-03-05", "2026-03-05T11:00+02", "2026-03-05 09:00", "2026-03-05T10:00Z", 1772701200]
SIZE = 2_000
EVENT = {"a": list(range(SIZE)), "b": list(range(SIZE, 2 * SIZE)), "c": [1] * SIZE}
MISSES = [
    "a > b",
    "a = `b` IGNORE CASE",
    "NUMBER(a) = NUMBER(b)",
    "NUMBER(c) != c",
    "a != `a`",
    "NUMBER(a) > b",
    "a >= NUMBER(b)",
    "NUMBER(b) < NUMBER(a)",
    "NUMBER(b) <= NUMBER(a)",
    "NUMBER(a) + 0 > NUMBER(b)",
    "ANY inner (a > b)",
]


@pytest.mark.parametrize("operator", COMPARE)
def test_array_comparison_agrees_with_trying_every_pair(operator: Operator) -> None:
    rng, results = random.Random(44), set()
    for _ in range(5_000):
        pool = rng.sample(rng.choice([VALUES, [*TIMES, "1", "2026-03-05T10", "a", 1]]), rng.randint(1, 8))
        left, right = (rng.choices(pool, k=rng.randrange(6)) for _ in range(2))
        reading = rng.choice([None, None, Reading.TIME, Reading.PLAIN])

        def some_pair(operator, left=left, right=right, reading=reading):
            return any(sides_compare(operator, [one], [other], reading) for one in left for other in right)

        expected = some_pair(operator) and not (operator is Operator.NE and some_pair(Operator.EQ))
        assert sides_compare(operator, left, right, reading) is expected, (left, right)
        results.add(expected)
    assert results == {False, True}


@pytest.fixture
def comparison_count(monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    calls: list[None] = []
    for operator, compare in COMPARE.items():
        monkeypatch.setitem(
            arithmetic.COMPARE, operator, lambda *pair, compare=compare: calls.append(None) or compare(*pair)
        )
    return calls.__len__


@pytest.mark.long
@pytest.mark.parametrize("text", MISSES)
def test_long_arrays_take_few_comparisons(text: str, comparison_count: Callable[[], int]) -> None:
    engine, event = Engine(), {**EVENT, "inner": [EVENT]}
    engine.subscribe(text, id="s")
    assert engine.match(event) == [] and not engine.explain("s", event).matches
    preview = engine.preview(text, [event], time_limit_s=60)
    assert (preview.complete, preview.event_count, preview.match_count) == (True, 1, 0)
    form = compile_within_budget(f'"{text}"'.encode(), EMPTY_SCHEMA, DEFAULT_LIMITS)
    assert not form_holds(form, flatten_event(event))
    assert comparison_count() < 10 * SIZE
