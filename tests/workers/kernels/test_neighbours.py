"""An event is spared the terms, comparisons and broad rules of other tenants, and that changes no match."""

from random import Random

import msgspec
import pytest

from pubsub_cluster.base.tenants import tenant_key
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.tuner.model import computed, deferral
from pubsub_cluster.tuner.model import work as builder_input
from pubsub_cluster.workers.delta import index as delta
from pubsub_cluster.workers.delta.bitmaps import BitmapPart
from pubsub_cluster.workers.matching import visibility
from tests.support.scale import scaled
from tests.support.tenant_rules import Rules

TENANTS = "default", "shop", "logs"


@pytest.fixture(autouse=True)
def as_in_a_large_catalogue(monkeypatch):
    monkeypatch.setattr(delta, "PART_MATCH_STEPS", -1_000)
    monkeypatch.setattr(visibility, "BLOCK_MATCHES", 7)
    monkeypatch.setattr(deferral, "CANDIDATE_NS", 1e12)
    monkeypatch.setattr(computed, "CANDIDATES_MIN", 0)
    monkeypatch.setattr(computed, "TOTAL_CANDIDATES_MIN", 0)
    monkeypatch.setattr(builder_input, "CANDIDATES_MIN", 0)


def random_rule(r, depth=0):
    if depth < 2 and r.random() < 0.4:
        return f"({random_rule(r, depth + 1)} {r.choice(['AND', 'OR'])} {random_rule(r, depth + 1)})"
    (a, b), n = r.sample("abcd", 2), r.randrange(4)
    tests = f"{a} * 2 + 1 > {n}", f"{a} < `{b}`", f"{a} != {n}", f"{a} = {n}", f"ANY xs (v > {n} AND w = 1)"
    return r.choice(["", "", "NOT "]) + r.choice([*tests, f"t{n} CONTAINS 'x'"])


def random_event(r, form):
    event = {name: r.randrange(4) for name in "abcd"} | {f"t{n}": r.choice("xy") for n in range(4)}
    if form == "rows":
        event |= {"xs": [{"v": r.randrange(4), "w": 1}], r.choice("abcde"): r.choice([None, [0, 3], "x"])}
    return event


@pytest.mark.parametrize("seed", range(scaled(40)))
def test_the_matches_are_those_of_the_naive_matcher_before_and_after_rows_become_visible(seed):
    r, naive = Random(seed), NaiveMatcher()
    rules = [(r.choice(TENANTS), random_rule(r)) for _ in range(r.randint(2, 12))]
    rules = r.sample(2 * rules, 2 * len(rules))
    for row, (_, rule) in enumerate(rules):
        naive.subscribe(str(row), parse_text(rule))
    matcher = Rules(rules, built_count := r.randint(0, len(rules)), r.choice([1, 64]))
    single = matcher.engine.single_event_matcher(matcher.generation)

    def expected(tenant, event):
        return [
            row
            for row in map(int, naive.match(event))
            if rules[row][0] == tenant and row < matcher.counts.rows
        ]

    for visible_count in (r.randint(max(built_count, 1), len(rules)), len(rules)):
        matcher.counts = counts = matcher.counts_after[visible_count - 1]
        for form in 3 * ["rows", "columns", "decoded"]:
            tenants = r.choices(r.sample(TENANTS, r.randint(1, 3)), k=r.choice([1, 8]))
            events = [random_event(r, form) for _ in tenants]
            assert matcher.match(tenants, events, form) == list(map(expected, tenants, events))
            for tenant, event in zip(tenants, events, strict=True):
                one = matcher.engine.read_one(msgspec.json.encode(event), "json", counts)
                rows = single.match(one, counts, 0, 0, matcher.visibility.tenants, tenant_key(tenant))
                assert rows.tolist() == expected(tenant, event)


@pytest.mark.parametrize("neighbour", ["shop", "default"])
@pytest.mark.parametrize("rule", ["a * 2 + 1 > 9", "a < `b`", "ANY xs (v > 1 AND w = 1)"])
def test_nothing_is_computed_for_the_rules_of_a_neighbour(neighbour, rule):
    matcher = Rules([("logs", "a = 1"), *[(neighbour, rule)] * 3], 4)
    for tenant in ("logs", neighbour):
        matcher.match([tenant], [{"a": 1, "b": 0, "xs": [{"v": 1, "w": 1}]}])
        assert matcher.engine.costs(1, matcher.counts, 0).test_count == (tenant == neighbour)


def test_broad_rules_of_the_default_tenant_are_no_candidates_for_others():
    matcher = Rules(
        [("logs", "a = 1"), ("default", "a != 2"), ("default", "a > 0 OR b > 0")], 3, clauses_max=1
    )
    matcher.visibility.keep_tenants = lambda candidates, _: candidates
    assert matcher.match(["logs", "default"], [{"a": 1}] * 2) == [[0], [1, 2]]


def test_a_part_of_the_delta_is_matched_only_for_its_tenants(monkeypatch):
    matcher, calls = Rules([("shop", "a > 1")], 0), []
    monkeypatch.setattr(BitmapPart, "match", lambda *given: calls.append(given))
    for tenant in ("logs", "default", "shop"):
        matcher.match([tenant], [{"a": 2}])
        assert len(calls) == (tenant == "shop")
