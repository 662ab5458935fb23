"""Workloads are deterministic, baselines answer correctly, and a wrong answer stops a run."""

import hashlib
import json
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from benchmarks.matching.suite import ITEMS, TARGETS, figures_of
from benchmarks.papers import best_algorithms
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.papers.bench import rivals
from pubsub_cluster.papers.bench.cluster_level import atom
from pubsub_cluster.papers.bench.engines import predicates
from pubsub_cluster.papers.bench.engines.predicates import UnsupportedWorkload
from pubsub_cluster.papers.bench.workload_report import Settings, run_workload
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.passes import time_passes
from pubsub_cluster.papers.common.workloads import draw
from pubsub_cluster.papers.common.workloads.rules import MISSING, Events, Rules, matching
from pubsub_cluster.papers.rr4089.drift_workloads import DRIFTS

SMALL = {"many-clauses": 3, "all-match": 50}
NAMES = (
    "W0",
    "W1",
    "W2",
    "HT-n",
    "HT-zipf",
    "T4",
    "LESUB",
    "STOCK",
    "ADS",
    "SERVICE",
    "giant-cluster",
    "wide",
)


def small(name: str, subscriptions: int = 400) -> tuple[Any, Rules, Events]:
    """A small workload with its rules and events."""
    workload = WORKLOADS[name].make(subscriptions=SMALL.get(name, subscriptions), seed=1)
    return workload, workload.rules(), workload.events(101)


def digest(*arrays: Any) -> str:
    """Return a short hash of the arrays."""
    return hashlib.sha256(b"".join(np.ascontiguousarray(array).tobytes() for array in arrays)).hexdigest()[
        :12
    ]


def test_random_words_match_recorded_digests() -> None:
    word = draw.words(1, 2, 3, 4, 5)
    assert digest(word) == WORDS
    assert np.array_equal(draw.words(1, 2, 5, 2, 5), word[2:])
    assert digest(draw.distinct(word, 3), draw.below(word, 35)) == DRAWN


WORDS, DRAWN = "2e55d4c7d5c2", "39f770ac150d"
BYTES = {
    "W0": "3ca909880eb2",
    "W2": "d882677d5006",
    "HT-n": "074f79bc2967",
    "ADS": "e0ce8e9d3525",
    "SERVICE": "bcc814f0dd1b",
    "hot-value": "36d6e1b1001d",
}


@pytest.mark.parametrize("name", sorted(BYTES))
def test_workload_name_and_seed_give_the_recorded_bytes(name: str) -> None:
    _, rules, events = small(name)
    assert (
        digest(rules.attribute, rules.lo, rules.hi, rules.literal, rules.member, events.value) == BYTES[name]
    )


@pytest.mark.parametrize("name", sorted(WORKLOADS))
def test_events_can_be_drawn_in_slices(name: str) -> None:
    workload, rules, events = small(name)
    assert np.array_equal(workload.events(30, first=71).value, events.value[71:])
    assert rules.size == workload.subscriptions
    assert int(np.diff(rules.start).min()) > 0


@pytest.mark.parametrize(
    "name", ["W1", "HT-n", "T4", "LESUB", "STOCK", "ADS", "SERVICE", "all-match", "many-clauses"]
)
def test_brute_force_agrees_with_the_naive_matcher(name: str) -> None:
    _, rules, events = small(name, 60)
    matcher = NaiveMatcher()
    atoms = [atom(rules, predicate) for predicate in range(len(rules.attribute))]
    clauses = [
        {"and": [atoms[number] for number in rules.literal[rules.start[row] : rules.start[row + 1]].tolist()]}
        for row in range(len(rules.start) - 1)
    ]
    each = rules.clauses_each
    for row in range(rules.size):
        form = {"or": clauses[row * each : (row + 1) * each]}
        matcher.subscribe(str(row), expression_from_json(form, Limits(nodes_per_subscription_max=1 << 20)))
    some = events.slice(0, 12)
    found = [sorted(map(int, matcher.match(event))) for event in some.dictionaries()]
    assert found == [matching(rules, row).tolist() for row in some.value]


@pytest.mark.parametrize("name", NAMES)
def test_baselines_agree_with_brute_force(name: str) -> None:
    workload, rules, events = small(name)
    events = events.slice(0, 25)
    for rival in rivals.BASELINES:
        part = rules.subset(20) if rival == "rule-engine" else rules
        try:
            run = rivals.make_baseline(rival, part, workload.events(64, first=1_000), events)
        except UnsupportedWorkload:
            assert rival not in rivals.best_for(name)
            continue
        checksums.confirm(run.run()(), part, events, run.event_count)


@pytest.mark.parametrize("name", ["T4", "STOCK", "LESUB"])
def test_the_engine_and_the_best_algorithm_agree_on_rules_as_text(name):
    assert len(best_algorithms.measure(name, 300, 1).figures()) == 7


def test_single_value_range_and_equal_equality_are_both_indexed() -> None:
    """Two predicates may be the same point: baselines find both."""
    rules = WORKLOADS["ADS"].make(subscriptions=400, seed=1).rules()
    doubled = rules._replace(
        attribute=np.append(rules.attribute, rules.attribute[rules.literal[0]]),
        lo=np.append(rules.lo, rules.lo[rules.literal[0]]),
        hi=np.append(rules.hi, rules.hi[rules.literal[0]]),
        except_=np.append(rules.except_, rules.except_[rules.literal[0]]),
        member_start=np.append(rules.member_start, rules.member_start[-1]),
    )
    tests = predicates.tests_of(doubled)
    points = tests.point_predicate[tests.point_predicate >= 0].tolist()
    assert sorted([*points, *tests.other.tolist()]) == list(range(len(doubled.attribute)))


@pytest.mark.usefixtures("small_heap")
def test_workload_report_has_the_documented_keys() -> None:
    report = run_workload("W0", Settings(2_000, 300, passes=1, rivals=("scan", "propagation+prefetch")))
    for key in ("us_per_event", "events_per_second", "matches", "bytes_per_subscription", "floor_ratio"):
        assert report[key] >= 0
    assert {"scan", "propagation+prefetch"} <= set(report["ratios"]) and report["verified"] is True
    assert {figure.figure for figure in figures_of(report, ("W0", 2_000))} >= {"kernel", "index", "build"}


@pytest.mark.parametrize("wrong", [[1], [1, 4, 0], [1, 5], [2, 3], [1, 4, 4]])
def test_wrong_match_in_a_timed_pass_stops_the_run(wrong: list[int]) -> None:
    def answering(rows: list[int]) -> Any:
        return {"run": SimpleNamespace(run=lambda: lambda: checksums.of_lists([[], rows]))}

    expected = {"run": checksums.of_rows([0, 0, 2], np.array([1, 4]))}
    assert time_passes(answering([4, 1]), expected, 1)["run"].matches == 2
    with pytest.raises(WrongAnswer, match=rf"event 1 .*\({len(wrong)} found, 2 expected"):
        time_passes(answering(wrong), expected, 1)


@pytest.mark.usefixtures("small_heap")
def test_workload_report_gives_the_median_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    def fixed_times(*arguments: Any) -> Any:
        timings = time_passes(*arguments)
        return {name: one._replace(us_per_event=(9.0, 1.0, 2.0)) for name, one in timings.items()}

    monkeypatch.setattr("pubsub_cluster.papers.bench.workload_report.time_passes", fixed_times)
    report = run_workload("SERVICE", Settings(2_000, 2_500, passes=1, rivals=()))
    found = {one.figure: (one.value, one.spread) for one in figures_of(report, ("SERVICE", 2_000))}
    assert report["matches"] > 0
    assert found["kernel"] == (2.0, "1 to 9")
    assert found["events from JSON"] == (500_000, "111,111 to 1,000,000")


def test_bench_lists_all_workloads_and_refuses_unknown_ones() -> None:
    found = json.loads(CliRunner().invoke(cli, ["bench", "--list", "--json"]).output)
    assert [entry["name"] for entry in found] == list(WORKLOADS)
    assert CliRunner().invoke(cli, ["bench", "W9"]).exit_code == 2


def test_drift_workload_replaces_old_subscriptions_with_the_new_distribution() -> None:
    workload = DRIFTS["DRIFT-SCHEMA"](30_000, 1)
    assert DRIFTS["DRIFT-SCHEMA"](2_880_000).inserted(16 * 3_600) == 16 * 3_600 * 48  # RR-23: 50 at 3 million
    attribute, constant = workload.predicates(0, 30_000)
    assert attribute.max() < 16 and len(np.unique(attribute[:, 0])) == 1
    both, _ = workload.predicates(29_000, 32_000)  # 3,600 are inserted in the first two hours
    assert both.max() < 16
    new, _ = workload.predicates(33_600, 33_700)
    assert new.min() >= 16 and (np.diff(np.sort(new, axis=1), axis=1) > 0).all()
    skewed = DRIFTS["DRIFT-SKEW"](30_000, 1)
    assert skewed.predicates(33_600, 34_600)[1][:, 0].max() == 2 and constant.max() == 35
    assert skewed.events(500, True).value[:, 0].max() == 2 < skewed.events(500, False).value[:, 0].max()


def test_targets_belong_to_runs_of_the_suite() -> None:
    runs = {(item.workload, item.subscriptions) for item in ITEMS}
    assert {key[:2] for key in TARGETS} <= runs


def test_missing_values_are_below_every_constant() -> None:
    assert MISSING < 0
