"""Deferred predicates and computed attributes, against the naive matcher.

The builder uses them only where they pay. Here it is made to use them wherever it can, or at random.
"""

from random import Random

import numpy as np
import pytest

from pubsub_cluster.protocol.batch import payload_from_columns, payload_from_dicts
from pubsub_cluster.tuner.model import computed as computed_choice
from pubsub_cluster.tuner.model import work
from pubsub_cluster.workers.checks import answers, checker, deferred
from pubsub_cluster.workers.checks import computed as computing
from pubsub_cluster.workers.delta import bitmaps
from pubsub_cluster.workers.kernels.checks import instructions
from pubsub_cluster.workers.matching.prepared import with_prepared
from pubsub_cluster.workers.strings.relevance import skipped
from tests.support import computed
from tests.support.check_matchers import Matchers

COLUMNS = {"a": [0.5, 1.0, 2.0], "a.b": [1, 2], "b": computed.TEXTS, "c": computed.TEXTS, "d": ["x"]}


def defer(monkeypatch, share):
    def choose_deferred(given):
        bits = given.predicates.catalogue[given.predicates.point_count : given.predicates.slotted_count]
        return bits[np.random.default_rng(0).random(len(bits)) < share]

    monkeypatch.setattr(work, "choose_deferred", choose_deferred)


def compute_everything(monkeypatch):
    monkeypatch.setattr(computed_choice, "CANDIDATES_MIN", 0)
    monkeypatch.setattr(computed_choice, "TOTAL_CANDIDATES_MIN", 0)


def combined(random, operands, depth=0):
    if depth == 3 or random.random() < 0.3 * depth:
        return f"{random.choice(['', '', '', 'NOT '])}({random.choice(operands)})"
    children = [combined(random, operands, depth + 1) for _ in range(random.randint(1, 3))]
    return f"({random.choice([' AND ', ' OR ']).join(children)})"


def compare_all_forms(matchers, random):
    events = [computed.event(random, is_odd=number % 2) for number in range(30)]
    assert matchers.compare(events) > 200
    matchers.compare(events[:10], payload_from_dicts(events[:10]), generation=0)
    matchers.compare([event for event in events if "18446744073709551617" not in str(event)][:10])
    for event in events[:6]:
        matchers.compare([event])
        matchers.compare([event], generation=0)
    columns = {name: random.choices([*pool, None], k=10) for name, pool in COLUMNS.items()}
    events = [{name: each[at] for name, each in columns.items() if each[at] is not None} for at in range(10)]
    matchers.compare(events, payload_from_columns(columns))


@pytest.mark.long
@pytest.mark.parametrize(("seed", "share", "clauses_max"), [(0, 1.0, 64), (1, 0.5, 64), (2, 0.7, 1)])
def test_deferring_any_predicates_keeps_the_answers(monkeypatch, seed, share, clauses_max):
    defer(monkeypatch, share)
    monkeypatch.setattr(bitmaps, "RARE_USES", 1_000)
    monkeypatch.setattr(answers, "QUESTIONS_MIN", 2)
    monkeypatch.setattr(deferred, "SLICE_STEPS", 500)
    random = Random(seed)
    operands = [computed.expression(random, depth=4) for _ in range(80)] + ["a = 1", "b = 'x'", "c = 2"] * 4
    matchers = Matchers([combined(random, operands) for _ in range(80)], clauses_max)
    compare_all_forms(matchers, random)
    assert matchers.engine._generations[1].confirmer.deferred.is_needed(matchers.counts)


@pytest.mark.long
@pytest.mark.parametrize(("seed", "clauses_max"), [(0, 64), (1, 64), (2, 64), (3, 1)])
def test_computing_all_shared_parts_and_terms_keeps_the_answers(monkeypatch, seed, clauses_max):
    compute_everything(monkeypatch)
    monkeypatch.setattr(computing, "BLOCK_VALUES", [1, 100, 10_000, 100][seed])
    random = Random(seed)
    terms = ["a + b", "a / c", "NUMBER(b)", "NUMBER(c) % 2", "a[0] * 2"]
    operands = [computed.expression(random, depth=2) for _ in range(8)] + ["a = 1", "b = 'x'", "EXISTS a"] * 3
    for _ in range(10):
        sides = [random.choice(terms), random.choice(computed.COMPARISONS), str(random.choice([0, 1, 2.5]))]
        operands.append(" ".join(sides[:: random.choice((1, -1))]))
    matchers = Matchers([combined(random, operands) for _ in range(80)], clauses_max)
    is_term = matchers.engine.layout(1).computed[3::4]
    assert is_term.any() and not is_term.all()
    compare_all_forms(matchers, random)


def test_a_term_with_several_values_or_a_wide_integer_finds_its_thresholds(monkeypatch):
    compute_everything(monkeypatch)
    bounds = [1, 2, 3, 2.0**64]
    matchers = Matchers([f"NUMBER(a) + 0 {sign} {bound!r}" for sign in ("=", "<", ">") for bound in bounds])
    assert len(matchers.engine.layout(1).computed)
    values = [["3", 1], "+2", 2**64 - 1, 2**64, 2**64 + 1, [2**70, "2"], "x", []]
    assert matchers.compare([{"a": value} for value in values]) > 10


def test_a_shared_part_that_is_too_expensive_does_not_fail_other_rules(monkeypatch):
    compute_everything(monkeypatch)
    monkeypatch.setattr(checker, "STEPS_MAX", 100)
    monkeypatch.setattr(checker, "SLICE_STEPS", 20)
    matchers = Matchers([f"kind = {kind} AND ALL a (@ > 0)" for kind in range(3)] + ["kind = 7"])
    assert len(matchers.engine.layout(1).computed)
    assert matchers.compare([{"kind": 7, "a": [1] * 200}, {"kind": 1, "a": [1]}]) == 2


def test_a_slow_batch_runs_no_pattern_for_a_shared_part(monkeypatch):
    compute_everything(monkeypatch)
    matchers = Matchers([f"kind = {kind} AND ANY a (@ MATCHES 'x.y')" for kind in range(3)])
    compiled, compile_encoded = [], answers.compile_encoded
    monkeypatch.setattr(answers, "compile_encoded", lambda one: compiled.append(one) or compile_encoded(one))
    token = skipped.set(lambda _: False)
    try:
        assert matchers.compare([{"kind": 7, "a": ["x-y"]}]) == 0 and not compiled
        assert matchers.compare([{"kind": 1, "a": ["x-y"]}, {"kind": 1, "a": ["xy"]}]) == 1
    finally:
        skipped.reset(token)


def test_a_slow_batch_stops_evaluating_shared_parts_but_not_terms(monkeypatch):
    compute_everything(monkeypatch)
    monkeypatch.setattr(computing, "SLOW_BATCH_S", -1)
    texts = [f"kind = {kind} AND {test}" for kind in range(3) for test in ("ALL a (@ > 0)", "b * 2 > 3")]
    matchers = Matchers(texts)
    token = skipped.set(lambda _: False)
    try:
        assert matchers.compare([{"kind": 7, "a": [1], "b": 2}] * 10) == 0
        assert matchers.engine.costs(1, matchers.counts, 0).test_count == 10
        assert matchers.compare([{"kind": 1, "a": [at], "b": at} for at in range(3)]) == 3
    finally:
        skipped.reset(token)


def test_memory_does_not_grow_with_events_times_shared_parts(monkeypatch):
    compute_everything(monkeypatch)
    monkeypatch.setattr(computing, "BLOCK_VALUES", 100)
    matchers = Matchers([f"{prefix}ALL a (@ > {at})" for at in range(20) for prefix in ("", "b = 1 AND ")])
    sizes, run_parts = [], checker.Checker.run_parts

    def measured(self, batch, run, *rest):
        sizes.append(len(run.rows))
        return run_parts(self, batch, run, *rest)

    monkeypatch.setattr(checker.Checker, "run_parts", measured)
    assert matchers.compare([{"a": [at]} for at in range(12)]) == 66
    assert sizes == [100, 100, 40]


@pytest.mark.usefixtures("re2_only")
def test_a_pattern_runs_only_for_rules_that_match_otherwise_and_once_per_text(monkeypatch):
    texts = [
        f"service = {at % 50} AND level > {at // 50} AND message MATCHES 'a.{at % 50}'" for at in range(150)
    ]
    matchers, tested, compile_encoded = Matchers(texts), [], answers.compile_encoded

    def counted(predicate):
        test = compile_encoded(predicate)
        return lambda text: tested.append(text) or test(text)

    monkeypatch.setattr(answers, "compile_encoded", counted)
    everything = " ".join(f"a-{service}" for service in range(50))
    events = [{"service": 7, "level": 9, "message": message} for message in (everything, "no literal")]
    assert matchers.compare(events) == 3
    assert tested == [everything.encode()]


def test_the_literals_of_deferred_patterns_are_found_before_a_swap(monkeypatch):
    defer(monkeypatch, 1.0)
    read, needles_of = [], answers.needles_of
    monkeypatch.setattr(answers, "needles_of", lambda one: read.append(one) or needles_of(one))
    matchers = Matchers([f"service = {at} AND message MATCHES 'a.{at}'" for at in range(50)])
    assert len(read) == 50
    engine = matchers.engine
    layout = with_prepared(matchers.checker.catalogue, engine.layout(1))
    read.clear()
    engine.attach_layout(2, layout)
    for generation in (1, 2):
        events = [{"service": at, "message": "a-7"} for at in range(50)]
        assert matchers.compare(events, generation=generation) == 1
    assert not read


def test_patterns_and_comparisons_inside_any_need_no_naive_matcher():
    tests = ["note MATCHES 'x\\\\d'", "ip IN_NETWORK '10.0.0.0/8'", "note = 'é' IGNORE ACCENTS", "low < high"]
    matchers = Matchers([f"{word} lines ({test})" for word in ("ANY", "ALL") for test in tests])
    lines = [{"note": f"x{at}", "ip": f"10.0.0.{at}", "low": [5, 1], "high": 2} for at in range(40)]
    assert matchers.compare([{"lines": lines}, {"lines": [*lines, {"note": "e"}]}]) == 10
    assert matchers.checker.undecided_count == 0


@pytest.mark.parametrize("share", [0.0, 1.0])
def test_lists_are_compared_as_the_naive_matcher_does(monkeypatch, share):
    defer(monkeypatch, share)
    monkeypatch.setattr(instructions, "PAIR_TABLE_SIZE", 8)  # needs several rounds
    random = Random(0)
    tests = [f"a {sign} b" for sign in ("=", "!=", "<", "<=", ">", ">=")]
    tests += [f"a {sign} b IGNORE {what}" for sign in ("=", "!=") for what in ("CASE", "ACCENTS")]
    matchers = Matchers([form.format(test) for form in ("{}", "ANY c ({})") for test in tests])
    values = [True, False, 0, 1, -1, 0.5, -0.5, 2.0, 2**62, 1e300, 2e300, "", *"aAbBkK\u212aeéÉ", "ab", "Ab"]

    def side():
        return random.choices(random.sample(values, random.choice([1, 2, 3, 8])), k=random.randrange(12))

    sides = [{"a": side(), "b": side()} for _ in range(100)]
    assert matchers.compare([{**each, "c": each} for each in sides]) > 300


@pytest.mark.parametrize("share", [0.0, 1.0])
@pytest.mark.parametrize("test", ["a = b", "a = b IGNORE CASE", "a > b"])
def test_the_cost_of_comparing_lists_follows_their_length(monkeypatch, share, test):
    defer(monkeypatch, share)

    def cost(size):
        matchers = Matchers([test])
        matchers.compare([{name: [f"{name}{at:03}" for at in range(size)] for name in "ab"}])
        return matchers.engine.costs(1, matchers.counts, 0).ns[0]

    assert 8 < cost(400) / cost(40) < 12


@pytest.mark.parametrize("generation", [0, 1], ids=["new rows", "layout"])
def test_costs_name_the_rows_whose_tests_ran(generation):
    texts = [
        "a = 1",
        "m MATCHES 'x\\\\d+y'",
        "a = 1 AND ANY b (@ > 1 AND @ < 1)",
        "a = 2 AND c > a",
        "m = 'q'",
    ]
    matchers = Matchers(texts)
    matchers.compare([{"a": 1, "m": f"x{at}y", "b": [0, 2]} for at in range(20)], generation=generation)
    costs = matchers.engine.costs(generation, matchers.counts, 0)
    assert costs.event_count == 20 and costs.test_count >= 40
    assert {1, 2} <= set(costs.rows.tolist()) <= {1, 2, 3}
    assert costs.ns.tolist() == sorted(costs.ns, reverse=True) and costs.ns[-1] > 0
