"""Converted workloads mean what their arrays mean."""

from random import Random

import orjson

from benchmarks.workloads import from_arrays
from benchmarks.workloads.conditions import expression
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.papers.common.workloads.rules import matching
from pubsub_cluster.papers.common.workloads.service import service


def test_service_has_the_matches_of_its_arrays_across_blocks() -> None:
    draw, source = from_arrays.service(Random(1), 5_000), service(5_000, Random(1).getrandbits(32))
    oracle, rules, first = Oracle(draw.rules), source.rules(), from_arrays.BLOCK - 20
    found = [oracle.match(orjson.dumps(draw.event(first + at))) for at in range(40)]
    assert any(found)
    assert found == [matching(rules, row).tolist() for row in source.events(40, first).value]


def test_every_tenth_event_of_w0_matches_and_further_rules_are_new() -> None:
    draw = from_arrays.w0(Random(1), 100)
    oracle = Oracle(draw.rules)
    assert [at for at in range(30) if oracle.match(orjson.dumps(draw.event(at)))] == [0, 10, 20]
    assert len(set(map(expression, [*draw.rules, *map(draw.rule, range(100, 2_100))]))) == 2_100
