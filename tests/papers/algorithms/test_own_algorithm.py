"""A matcher runs its own algorithm for every event, learns, and takes its paper's parameters."""

from random import Random

import pytest

from pubsub_cluster import CallerError, LimitError
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.papers.common.matching import dimensions, row_matcher
from pubsub_cluster.papers.matchers import MATCHERS, make_matcher
from pubsub_cluster.papers.rr4089.algorithms.check_kernels import CHECKED
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.batch.payload import payload_from_dicts

NAMES = [name for name in MATCHERS if name != "naive" and "duckdb" not in name]


def built(name, rules, **parameters):
    matcher = make_matcher(name, **parameters)
    matcher.build(list(enumerate(map(parse_text, rules))))
    return matcher


def matches(matcher, events):
    payload = payload_from_dicts(events)
    found = matcher.match(decode_payload(payload.header, payload.buffers))
    return [found.of(at).tolist() for at in range(len(events))]


@pytest.mark.parametrize("name", NAMES)
def test_sets_of_values_are_matched_without_the_naive_matcher(name, monkeypatch):
    def condition():
        return random.choice(
            ["type = 't{}'", "type = 't{}'", "price < {}", "price > {}", "size = {}"]
        ).format(random.randrange(5))

    def some():
        return random.sample(range(6), random.randrange(4))

    random = Random(name)
    rules = [" AND ".join(condition() for _ in range(random.randint(1, 3))) for _ in range(60)]
    events = [{"type": [f"t{one}" for one in some()], "price": some(), "size": some()} for _ in range(40)]
    matcher, naive = built(name, rules[:40]), built("naive", rules[:40])
    monkeypatch.setattr(row_matcher, "compile_expression", None)
    monkeypatch.setattr(dimensions, "MORE_ROWS_MAX", 20_000)  # so that the batch is split
    assert matches(matcher, events) == matches(naive, events)
    for one in matcher, naive:
        for handle in range(20):
            one.delete(handle)
            one.insert(40 + handle, parse_text(rules[40 + handle]))
    assert matches(matcher, events) == matches(naive, events)


def test_an_event_with_too_many_combinations_is_refused():
    matcher = built("quarantining", ["a = 1 AND b = 1 AND c = 1"])
    assert matches(matcher, [{name: list(range(40)) for name in "abc"}] * 3) == [[0]] * 3
    with pytest.raises(LimitError, match="combinations"):
        matches(matcher, [{name: list(range(41)) for name in "abc"}])


@pytest.mark.parametrize("name", ["dynamic", "static"])
def test_the_clustering_follows_a_topic_that_becomes_popular(name):
    def checks_per_event(topic):
        before = matcher.core.counters[CHECKED]
        matches(matcher, [{"topic": topic, "place": random.randrange(100), "price": 1} for _ in range(1_024)])
        return (matcher.core.counters[CHECKED] - before) / 1_024

    random = Random(1)
    rules = [
        f"topic = 't{n * (n % 2)}' AND place = {random.randrange(100)} AND price < 0" for n in range(4_000)
    ]
    matcher = built(name, rules)
    for _ in range(3):
        checks_per_event("t1")
    assert checks_per_event("t0") > 1_000
    if name == "static":
        assert checks_per_event("t0") > 1_000
        matcher.build(list(enumerate(map(parse_text, reversed(rules)))))  # which numbers the topics anew
    assert checks_per_event("t0") < 100


def test_parameters_shape_the_index():
    random = Random(2)
    lows = [[random.random() for _ in "abc"] for _ in range(400)]
    ranges = [
        " AND ".join(f"{a} BETWEEN {x} AND {x + 0.01}" for a, x in zip("abc", one, strict=True))
        for one in lows
    ]
    plan = built("h-tree", ranges, cells=8, levels=2).core.plan
    assert (plan.cells, len(plan.axes)) == (8, 2)
    for name in "s-tree", "hilbert-r-tree":
        assert built(name, ranges, branch=4).forest.trees[0].child_count.max() == 4
    pairs = [f"a = {n % 10} AND b = {n // 10 % 10} AND c < {n}" for n in range(3_000)]
    assert [len(built("static", pairs, **one).core.clusters.tables) for one in ({}, {"space_max": 0})] == [
        1,
        0,
    ]
    thresholds = [{"benefit_min": least, "power_min": least} for least in (10, 10_000)]
    assert [len(built("dynamic", pairs, **one).core.clusters.tables) for one in thresholds] == [1, 0]


@pytest.mark.parametrize(
    ("name", "parameters"),
    [("counting", {"cells": 8}), ("h-tree", {"cells": 2}), ("h-tree", {"cells": 8, "levels": 99}),
     ("h-tree", {"levels": 1.5}), ("s-tree", {"skew": 0.9}), ("hilbert-r-tree", {"branch": 1}),
     ("static", {"space_max": "big"}), ("dynamic", {"margin_max": -1})],
)  # fmt: skip
def test_a_wrong_parameter_is_refused_at_once(name, parameters):
    with pytest.raises(CallerError):
        make_matcher(name, **parameters)
