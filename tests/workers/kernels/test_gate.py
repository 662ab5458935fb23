"""Texts are rewritten only for events that some rule can need them for, and that changes no match."""

from collections import Counter
from random import Random

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.index.layout import PREPARED_FROM_LITERALS, is_worth_preparing
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.model import deferral
from pubsub_cluster.workers.delta import bitmaps
from pubsub_cluster.workers.delta import index as delta
from pubsub_cluster.workers.delta.bitmaps import compile_rows
from pubsub_cluster.workers.encoding import gate
from pubsub_cluster.workers.strings import bits, sources
from tests.support.matching_cases import Case
from tests.support.scale import scaled
from tests.support.tenant_rules import Rules
from tests.support.words import watch_readings

TENANTS = "default", "shop", "logs"
WORDS = "bike", "bikes", "café", "cafe", "road"
FORMS = "rows", "columns", "decoded"


@pytest.fixture(autouse=True)
def without_direct_matching(monkeypatch):
    monkeypatch.setattr(delta, "PART_MATCH_STEPS", -1_000)


def random_rule(r, texts, depth=0):
    def key():
        name = r.choice("st")
        tests = [
            f"{name} = {r.randrange(3)}",
            f"{name} IN (1, {r.randrange(3)}, 'x')",
            f"k = '{r.choice('xy')}'",
        ]
        return r.choice(
            [*tests, *tests, f"{name} > 0", f"{name} != 1", f"NOT {name} = 1", "f = TRUE", "s > `t`"]
        )

    parts = [key() for _ in range(r.choice([0, 1, 1, 1, 2]))] + [r.choice(["", "", "NOT "]) + r.choice(texts)]
    if depth < 2 and r.random() < 0.3:
        parts[-1] = f"({random_rule(r, texts, depth + 1)} OR {random_rule(r, texts, depth + 1)})"
    return " AND ".join(r.sample(parts, len(parts)))


def random_text_test(r):
    word = r.choice(WORDS)
    phrase = f"CONTAINS WORDS '{word}'" + r.choice(["", " STEMMED 'english'", " IGNORE ACCENTS"])
    near = f"MATCHES WORDS '{word} ro* ~1' STEMMED 'english'"
    test = r.choice([phrase, phrase, near, f"CONTAINS '{word}'", f"MATCHES '{word}.' IGNORE ACCENTS"])
    return r.choice([f"a {test}", f"b {test}", f"(a {test} OR b {test})", f"ANY ATTRIBUTE {test}"])


def random_event(r, form):
    event = {name: " ".join(r.sample(WORDS, 2)) for name in "abc"}
    event |= {"s": r.randrange(3), "t": r.randrange(3), "k": r.choice("xy"), "f": r.random() < 0.5}
    return event if form == "columns" else event | {r.choice("stkc"): r.choice([None, [0, 2], ["x", 1], 1.0])}


@pytest.mark.parametrize("seed", range(scaled(30, at_least=6)))
def test_the_matches_are_those_of_the_naive_matcher(seed, monkeypatch):
    r, naive = Random(seed), NaiveMatcher()
    if seed % 3 == 0:
        monkeypatch.undo()
    monkeypatch.setattr(sources, "NAMED_PLACES_MAX", r.choice([2, 512]))
    monkeypatch.setattr(bits, "OWN_SEARCH_PATTERNS_MIN", seed % 2)
    texts, known = [random_text_test(r) for _ in range(r.randint(1, 6))], TENANTS[: r.randint(1, 3)]
    rules = [(r.choice(known), random_rule(r, texts)) for _ in range(r.randint(2, 9))]
    for row, (_, rule) in enumerate(rules):
        naive.subscribe(str(row), parse_text(rule))
    matcher = Rules(rules, r.randint(0, len(rules)), r.choice([1, 64]))
    for form in FORMS:
        for count in (1, 1, 30):
            tenants, events = r.choices(known, k=count), [random_event(r, form) for _ in range(count)]
            assert matcher.match(tenants, events, form) == [
                [row for row in map(int, naive.match(event)) if rules[row][0] == tenant]
                for tenant, event in zip(tenants, events, strict=True)
            ]


BIKE = "CONTAINS WORDS 'bike' STEMMED 'english'"
LANGUAGES = [
    ("logs", f"s = {s} AND k = '{k}' AND a CONTAINS WORDS 'x' STEMMED '{k}'")
    for s in range(10)
    for k in ("english", "german", "french")
]
READS = {
    "another tenant": ([("shop", f"ANY ATTRIBUTE {BIKE}")], 0),
    "the default tenant": ([("default", f"a {BIKE}")], 0),
    "another tenant's attributes": (
        [("shop", f"ANY ATTRIBUTE {BIKE} OR b {BIKE}"), ("logs", f"a {BIKE}")],
        10,
    ),
    "one service": ([("logs", f"s = 7 AND NOT a {BIKE}")], 1),
    "a list in a program": ([("logs", f"s IN (1, 2) AND (a {BIKE} OR t = 1)")], 2),
    "one language": (LANGUAGES, 10),
}


@pytest.mark.parametrize("is_built", [True, False], ids=["layout", "delta"])
@pytest.mark.parametrize("name", READS)
def test_only_the_texts_that_a_rule_can_need_are_rewritten(name, is_built, monkeypatch):
    rules, expected = READS[name]
    counts = []
    watch_readings(monkeypatch, lambda rows: counts.append(len(rows.event)))
    matcher = Rules(rules, len(rules) * is_built, clauses_max=1)
    for form in FORMS:
        counts.clear()
        matcher.match(
            ["logs"] * 10, [{"s": s, "k": "german", "a": "bikes", "b": "x"} for s in range(10)], form
        )
        assert sum(counts) == expected, form


@pytest.mark.parametrize(("tenant", "service"), [("shop", 2), ("logs", 1), ("default", 1)])
def test_a_new_rule_does_not_rely_on_a_bit_that_the_layout_computes_for_other_events(tenant, service):
    matcher = Rules([("shop", f"s = 1 AND a {BIKE}"), (tenant, f"s = {service} AND a {BIKE}")], 1)
    assert matcher.match([tenant], [{"s": service, "a": "bikes"}]) == [[1]]


def test_a_new_rule_takes_the_layouts_bit_if_any_of_its_equalities_opens_the_gate():
    rules = [("default", f"{more}k = 'live' AND a {BIKE}") for more in ("", "s = 1 AND ", "s = 2 AND ")]
    (part,) = Rules(rules, 1).engine._generations[1].delta._parts
    assert part._bits.bit_count == 0


def test_direct_matching_tests_only_the_texts_of_the_own_tenant(monkeypatch):
    monkeypatch.undo()
    matcher = Rules([(tenant, f"a {BIKE}") for tenant in TENANTS], 0)
    assert matcher.match(["logs"], [{"a": "bikes"}]) == [[2]]
    assert matcher.engine.costs(0, matcher.counts, 0).test_count == 1


def test_a_gate_that_single_events_always_pass_rests_but_closes_again(monkeypatch):
    matcher, often = Rules([("shop", f"s = 1 AND a {BIKE}")], 1), 3 * gate.OPEN_EVENTS
    calls, needed = Counter(), gate.Gate._needed
    monkeypatch.setattr(gate.Gate, "_needed", lambda *given: calls.update(["gate"]) or needed(*given))
    watch_readings(monkeypatch, lambda _: calls.update(["text"]))

    def calls_for(tenant, service):
        calls.clear()
        for _ in range(often):
            matcher.match([tenant], [{"s": service, "a": "bike"}])
        return calls

    assert calls_for("shop", 1)["gate"] < often / 2
    assert calls_for("shop", 2)["text"] < gate.OPEN_EVENTS
    assert calls_for("shop", 1)["text"] == often
    assert calls_for("logs", 1)["text"] == 0


def test_rewriting_counts_towards_the_costliest_rules():
    engine = Engine()
    engine.subscribe("s = 1", id="plain")
    engine.subscribe(f"s = 1 AND a {BIKE}", id="search")
    engine.subscribe("s = 2 AND a CONTAINS WORDS 'x'", id="not reached")
    engine.rebuild()
    engine.publish([{"s": 1, "a": "road"}] * 50)
    assert [one["id"] for one in engine.costliest()] == ["search"]


def test_the_builder_prepares_the_gate_of_one_search_among_many_rules():
    wide = parse_text(" AND ".join(f"(a{at} = 1 OR b{at} = 1)" for at in range(6)))
    case = Case([parse_text(f"a {BIKE}"), *[wide] * (PREPARED_FROM_LITERALS // (6 * 64) + 1)])
    assert is_worth_preparing(build_layout(case.reader, case.writer.counts(), 0, None, 1), case.reader)


def patterns_of(tenant, count):
    return [(tenant, f"a MATCHES '(?P<{tenant}>road).*[0-9]{{{at + 1}}}'") for at in range(count)]


@pytest.fixture
def without_deferring(monkeypatch):
    monkeypatch.setattr(deferral, "CANDIDATE_NS", 1e12)
    monkeypatch.setattr(bitmaps, "compile_rows", lambda *given: compile_rows(*given[:2], False))


@pytest.mark.usefixtures("without_deferring")
@pytest.mark.parametrize("is_built", [True, False], ids=["layout", "delta"])
@pytest.mark.parametrize("neighbour", ["shop", "default"])
def test_a_text_does_not_reach_a_neighbours_patterns_on_the_same_attribute(neighbour, is_built):
    rules = patterns_of("logs", 1) + patterns_of(neighbour, 20)
    matcher = Rules(rules, len(rules) * is_built)
    assert matcher.match(["logs"], [{"a": "road 12"}]) == [[0]]
    assert matcher.engine.costs(matcher.generation, matcher.counts, 0).test_count == 1
    for form in FORMS:
        assert matcher.match(["logs", neighbour], [{"a": "road 12"}] * 2, form) == [[0], [1, 2]]


@pytest.mark.usefixtures("without_deferring")
def test_only_the_tenants_with_the_most_patterns_get_searches_of_their_own(monkeypatch):
    monkeypatch.setattr(bits, "OWN_SEARCHES_MAX", 2)
    rules = [rule for count in (5, 8, 6, 7) for rule in patterns_of(f"t{count}", count)]
    searches = Rules(rules, len(rules)).engine._generations[1].base.bits._searches
    assert sorted(len(one._bits) for one in searches) == [7, 8, 5 + 6]
