"""Lists and ranges: right answers, and work that follows the matches instead of the number of rules.

Each shape makes rules and events from a random source and the number of rules. The range of its constants
grows with that number, so that an event has about as many matches in a small catalogue as in a large one.
"""

import copy
import functools
import random
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import numpy as np
import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.shm.index.layout import LayoutArrays
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.packing.clusters import CLUSTER_NS, ENTRY_NS
from pubsub_cluster.tuner.packing.trees import LEAF_ENTRIES_MAX
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from pubsub_cluster.workers.kernels.matching.observe import CANDIDATES, PLACES
from pubsub_cluster.workers.matching.layout_index import LayoutIndex
from tests.support.matching_cases import Case, raw_batch

pytestmark = pytest.mark.long

Rule = dict[str, Any]
Event = dict[str, tuple[Any, ...]]
Random = random.Random

EVENT_COUNT = 60
AS_PROGRAMS = Limits(clauses_max=1)


class Shape(NamedTuple):
    """Makers of a rule and of an event, for a catalogue of a given size."""

    rule: Callable[[Random, int], Rule]
    event: Callable[[Random, int], Event]
    limits: Limits = DEFAULT_LIMITS


def atom(name: str, operator: str, value: Any) -> Rule:
    """Return a predicate in JSON form."""
    return {"attr": name, "op": operator, "value": value}


def both(*rules: Rule) -> Rule:
    """Return a conjunction."""
    return {"and": list(rules)}


def above(r: Random, n: int, name: str = "a") -> Rule:
    """Return a threshold that few values of `low` reach."""
    return atom(name, ">", r.uniform(0, n))


def either_side(r: Random, n: int) -> Rule:
    """Return a threshold above or below the values of `low`."""
    return above(r, n) if r.random() < 0.5 else atom("a", "<=", -r.uniform(0, n))


def band(r: Random, size: float, name: str = "a", width: float = 3.0) -> Rule:
    """Return a narrow range."""
    lo = r.uniform(0, size)
    return {"attr": name, "op": "between", "lo": lo, "hi": lo + width * r.random()}


def two_bounds(r: Random, n: int) -> Rule:
    """Return a narrow range as two predicates."""
    lo = r.uniform(0, n)
    return both(atom("a", ">=", lo), atom("a", "<", lo + 3))


def members(r: Random, n: int, length: int, name: str = "a") -> Rule:
    """Return a list; a value of `member` is in about one of n such lists."""
    return atom(name, "in", r.sample(range(n * length), length))


def low(r: Random, _: int) -> Event:
    """Return an event whose values of `a` and `b` are small."""
    return {"a": (r.uniform(-5, 10),), "b": (r.uniform(0, 10),), "s": (r.randrange(3),), "u": (r.random(),)}


def anywhere(r: Random, n: int) -> Event:
    """Return an event that a few bands contain."""
    return {"a": (r.uniform(0, n),), "s": (r.randrange(3),)}


def member(length: int, count: int = 1) -> Callable[[Random, int], Event]:
    """Return a maker of events with `count` values, for lists of a given length."""
    return lambda r, n: {"a": tuple(r.sample(range(n * length), count)), "s": (r.randrange(3),)}


def symbol(r: Random) -> Rule:
    """Return an equality that a third of the events satisfy."""
    return atom("s", "=", r.randrange(3))


SHAPES = {
    "threshold": Shape(either_side, low),
    "few distinct thresholds": Shape(
        lambda r, n: atom("a", ">", 9 if r.random() < 5 / n else r.randrange(10, 15)), low
    ),
    "threshold and equality": Shape(lambda r, n: both(symbol(r), either_side(r, n)), low),
    "threshold and exists": Shape(
        lambda r, n: both({"attr": "s", "op": "exists"}, {"attr": "u", "op": "exists"}, above(r, n)), low
    ),
    "threshold and not": Shape(lambda r, n: both({"not": symbol(r)}, above(r, n)), low),
    "threshold and a wide range": Shape(lambda r, n: both(atom("u", "<", r.random()), above(r, n)), low),
    "negated threshold": Shape(lambda r, n: {"not": atom("a", "<", r.uniform(0, n))}, low),
    "thresholds in or": Shape(lambda r, n: {"or": [above(r, n), above(r, n, "b")]}, low),
    "thresholds in a program": Shape(
        lambda r, n: both(symbol(r), {"or": [above(r, n), above(r, n, "b")]}), low, AS_PROGRAMS
    ),
    "threshold on an array": Shape(either_side, lambda r, _: {"a": (r.uniform(-9, 0), r.uniform(0, 9), "x")}),
    "between": Shape(band, anywhere),
    "between on an array": Shape(band, lambda r, n: {"a": (r.uniform(0, n), r.uniform(0, n))}),
    "two bounds": Shape(two_bounds, anywhere),
    "two bounds on an array": Shape(two_bounds, lambda r, n: {"a": (x := r.uniform(0, n), x + 9)}),
    "two bounds in a program": Shape(
        lambda r, n: {"or": [two_bounds(r, n), two_bounds(r, n)]}, anywhere, AS_PROGRAMS
    ),
    "prefix": Shape(
        lambda r, n: atom("a", "prefix", f"p/{r.randrange(n)}/"),
        lambda r, n: {"a": (f"p/{r.randrange(n)}/x",)},
    ),
    "box": Shape(
        lambda r, n: both(band(r, n**0.5), band(r, n**0.5, "b")),
        lambda r, n: {"a": (r.uniform(0, n**0.5),), "b": (r.uniform(0, n**0.5),)},
    ),
    "list": Shape(lambda r, n: members(r, n, 40), member(40)),
    "list and equality": Shape(lambda r, n: both(symbol(r), members(r, n, 40)), member(40)),
    "lists on an array": Shape(
        lambda r, n: both(members(r, n, 40), {"not": members(r, n, 40)}), member(40, count=20)
    ),
    "lists in a program": Shape(
        lambda r, n: both({"or": [members(r, n, 40), members(r, n, 40, "b")]}, {"not": symbol(r)}),
        member(40),
        AS_PROGRAMS,
    ),
}


class Run(NamedTuple):
    """A layout, and the clusters and candidates of an average event."""

    layout: LayoutArrays
    clusters: float
    candidates: float


@functools.lru_cache(maxsize=2)
def rules_of(shape: Shape, rule_count: int) -> tuple[Case, list[Any], Random]:
    """Return a catalogue, the naive test of each rule, and the random source that drew them."""
    r = Random(rule_count)
    trees = [expression_from_json(shape.rule(r, rule_count)) for _ in range(rule_count)]
    catalogue = Case(trees, limits=shape.limits, row_count_max=max(rule_count, 16_384))
    return catalogue, [compile_expression(tree) for tree in trees], r


@pytest.fixture(scope="module", autouse=True)
def shared_catalogues() -> Iterator[None]:
    """Free the last catalogues after this module."""
    yield
    rules_of.cache_clear()


def run(shape: Shape, rule_count: int, is_sampled: bool = True, checked_count: int = 4) -> Run:
    """Build a layout, compare the answers for some events with the naive matcher, and count the work."""
    catalogue, tests, source = rules_of(shape, rule_count)
    r = copy.copy(source)
    sample = EventSample()
    if is_sampled:
        sample.add_all(raw_batch([shape.event(r, rule_count) for _ in range(500)]))
    layout = build_layout(catalogue.reader, catalogue.writer.counts(), 1, sample, 1)
    index = LayoutIndex(catalogue.reader, layout, np.ones(len(layout.partition_cost), np.uint8))
    events = [{}, *(shape.event(r, rule_count) for _ in range(EVENT_COUNT))]
    encoded = index.encode(raw_batch(events))
    start, rows = index.match(encoded, 1 << 24)
    for at, event in enumerate(events[: checked_count + 1]):
        expected = [row for row, test in enumerate(tests) if test(event)]
        assert sorted(rows[start[at] : start[at + 1]].tolist()) == expected
    work = index.observe(index.encode(raw_batch(events[1:])), EVENT_COUNT).work.sum(axis=0) / EVENT_COUNT
    return Run(layout, work[PLACES], work[CANDIDATES])


@pytest.mark.parametrize("is_sampled", [True, False], ids=["sampled", "unsampled"])
@pytest.mark.parametrize("name", SHAPES)
def test_ten_times_the_rules_take_at_most_three_times_the_work(name: str, is_sampled: bool) -> None:
    """With a sample, the tuner also expects about the work that is observed, which drift detection needs."""
    small, large = run(SHAPES[name], 400, is_sampled, 20), run(SHAPES[name], 4_000, is_sampled)
    # Without events, nothing tells which of two ranges is the selective one.
    growth_max = 3 if is_sampled or name != "threshold and a wide range" else 5
    assert large.candidates <= growth_max * max(small.candidates, LEAF_ENTRIES_MAX / 2)
    if is_sampled:
        observed = CLUSTER_NS * large.clusters + ENTRY_NS * large.candidates
        assert 0.2 < observed / large.layout.partition_cost.sum() < 2


def test_thresholds_are_searched_beyond_16_bit_labels() -> None:
    """40,000 constants have 80,000 labels."""
    found = run(SHAPES["threshold"], 40_000, is_sampled=False, checked_count=2)
    assert found.layout.label_start[-1] > 1 << 16
    assert found.candidates < 300


LONG = list(range(0, 4_000, 2))


@pytest.mark.parametrize("limits", [DEFAULT_LIMITS, AS_PROGRAMS], ids=["clauses", "programs"])
@pytest.mark.parametrize("value_count", [1, 3])
@pytest.mark.parametrize(
    "other",
    [
        lambda r: {"and": []},
        lambda r: atom("b", "=", r.randrange(300)),
        lambda r: above(r, 300, "b"),
        lambda r: {"or": [{"not": atom("b", "=", r.randrange(9))}, atom("b", "!=", 1)]},
    ],
    ids=["alone", "equality", "threshold", "negation"],
)
def test_a_list_that_many_rules_have_is_not_copied_for_each(
    other: Callable[[Random], Rule], value_count: int, limits: Limits
) -> None:
    """Copies for 300 rules and 2,000 members would be 600,000 entries."""
    shape = Shape(
        lambda r, _: both(atom("a", "in", LONG), other(r)),
        lambda r, _: {"a": tuple(r.sample(range(12_000), value_count)), "b": (r.randrange(300),)},
        limits,
    )
    found = run(shape, 300, checked_count=20)
    assert len(found.layout.cluster_blob) < 10_000
    assert found.candidates < 150 * value_count * len(shape.rule(Random(0), 0)["and"])


def test_products_of_lists_are_taken_only_while_they_are_small() -> None:
    """Two lists of 3 are combined in a table; two of 200 would need 40,000 entries for each rule."""

    def lists(length: int) -> Shape:
        return Shape(
            lambda r, _: both(members(r, 10, length), members(r, 10, length, "b")),
            lambda r, _: {"a": (r.randrange(10 * length),), "b": (r.randrange(10 * length),)},
        )

    assert run(lists(3), 1_000).layout.table_entries.sum() > 8_000
    assert len(run(lists(200), 1_000).layout.cluster_blob) < 3 * 200 * 1_000


def test_a_long_list_beside_a_selective_equality_is_only_tested() -> None:
    """Each rule has one entry, although its list is rarer than its equality."""
    shape = Shape(
        lambda r, n: both(atom("b", "=", r.randrange(n)), members(r, 2 * n, 500)),
        lambda r, n: {"a": (r.randrange(1_000 * n),), "b": (r.randrange(n),)},
    )
    assert not run(shape, 300).layout.row_many.any()
