"""The comparison with other matchers, as far as it runs without Java, Go and npm."""

from __future__ import annotations

import hashlib
import subprocess
import sys
from pathlib import Path
from random import Random

import orjson
import pytest

from pubsub_cluster.benchmarks import record
from pubsub_cluster.benchmarks.checksums import WrongAnswer
from pubsub_cluster.benchmarks.peers import report, rules, workloads
from pubsub_cluster.benchmarks.peers.comparison import Comparison, Samples, Settings, check
from pubsub_cluster.benchmarks.peers.driver import batches_of
from pubsub_cluster.benchmarks.peers.oracle import Oracle
from pubsub_cluster.benchmarks.peers.process import DriverError
from pubsub_cluster.benchmarks.peers.systems import CLUSTER, ENGINE, QUAMINA, RULER, System, configure
from pubsub_cluster.benchmarks.tables import Table

DIGESTS = {"W0": "95de4884fc6f", "SERVICE": "7ac6a591c880", "NESTED": "edd33fad660b", "TEXT": "9d9f7cce2833"}


def compare(*systems: System) -> Samples:
    workload = workloads.WORKLOADS["NESTED"]._replace(events=1_200)
    return Comparison(workload, 3_000, Settings(rounds=2, loads=1, warm_up_s=0)).run(systems)


def test_baseline_system_runs_the_other_checkout(tmp_path):
    (tmp_path / "pubsub_cluster").mkdir()
    (tmp_path / "pubsub_cluster" / "__init__.py").write_text("raise SystemExit(42)")
    baseline = configure(CLUSTER, "NESTED").of_checkout(tmp_path)
    assert baseline.is_cluster
    assert subprocess.call(baseline.command, cwd=tmp_path.parent, stdin=subprocess.DEVNULL) == 42
    *_, ratio = report.results_of(
        "NESTED", 1, {(CLUSTER, "batch"): [3.0], (baseline.name, "batch"): [2.0]}
    ).figures()
    assert (ratio.figure, ratio.value) == ("cluster / baseline cluster, batch", 1.5)


@pytest.mark.parametrize("name", DIGESTS)
def test_workloads_do_not_change(name: str) -> None:
    draw = workloads.WORKLOADS[name].draw(Random(1), 200)
    texts = [rules.expression(rule).decode() for rule in draw.rules]
    events = [draw.event(number) for number in range(50)]
    assert hashlib.sha256(orjson.dumps([texts, events])).hexdigest()[:12] == DIGESTS[name]


def test_one_webhook_rule_in_a_thousand_matches_its_payload(monkeypatch: pytest.MonkeyPatch) -> None:
    payload = {"action": "opened", "repository": {"full_name": "a/b"}, "issue": {"labels": [{"name": "bug"}]}}
    monkeypatch.setattr(workloads, "webhook_payloads", lambda: [payload, {"zen": "no repository"}])
    oracle = Oracle(workloads.WORKLOADS["WEBHOOKS"].draw(Random(1), 2_500).rules)
    assert oracle.match(orjson.dumps(payload)) == [0, 1_000, 2_000]
    assert oracle.match(orjson.dumps({**payload, "issue": {}})) == []


def test_patterns_are_nested_and_unsupported_rules_left_out() -> None:
    rule: rules.Rule = [("a.b", "not in", ["x"]), ("a.c", "range", (1, 2))]
    expected = {"a": {"b": [{"anything-but": ["x"]}], "c": [{"numeric": [">=", 1, "<=", 2]}]}}
    assert rules.pattern(rules.RULER_OPERATORS, rule) == orjson.dumps(expected)
    assert rules.pattern(rules.QUAMINA_OPERATORS, rule) is None


def test_oracle_matches_conditions_within_one_array_element() -> None:
    oracle = Oracle([[("d.t", "element", {"k": "a", "v": value})] for value in "xy"])
    assert oracle.match(orjson.dumps({"d": {"t": [{"k": "a", "v": "x"}, {"k": "b", "v": "y"}]}})) == [0]


@pytest.mark.parametrize("wrong", [[], [1], [2, 3], [1, 1, 4], [1, 4, 7]])
def test_check_rejects_wrong_ids_and_ignores_unsupported_rules(wrong: list[int]) -> None:
    check("peer", {0: [1, 4]}, {0: [1, 4, 7], 1: [2]}, unsupported={7})
    with pytest.raises(WrongAnswer, match="peer: event 0"):
        check("peer", {0: wrong}, {0: [1, 4, 7]}, unsupported={7})


@pytest.mark.cluster
@pytest.mark.timeout(600)  # may compile the kernels
def test_engine_and_cluster_are_measured() -> None:
    samples = compare(configure(ENGINE, "NESTED"), configure(CLUSTER, "NESTED"))
    for system in (ENGINE, CLUSTER):
        assert all(min(samples[system, quantity]) > 0 for quantity in report.COLUMNS)
        assert len(samples[system, "change"]) == 2
    assert samples[CLUSTER, "fallback events"] == [0]


@pytest.mark.timeout(600)
def test_a_system_that_drops_a_condition_is_caught() -> None:
    with pytest.raises(WrongAnswer):
        compare(configure(ENGINE, "NESTED")._replace(spell=lambda rule: rules.expression(rule[:1])))


@pytest.mark.parametrize(("size", "counts"), [(10, [1_000, 100]), (10_000, [399, 399, 302])])
def test_batches_fit_the_default_limit(size: int, counts: list[int]) -> None:
    assert [len(batch.splitlines()) for batch in batches_of([b"x" * size] * 1_100)] == counts


def test_driver_that_exits_raises_driver_error() -> None:
    with pytest.raises(DriverError, match="peer driver ended during 'new'"):
        compare(System("peer", (sys.executable, "-c", "")))


def test_tables_show_medians_losses_and_failed_loads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    samples: Samples = {
        (ENGINE, "batch"): [1, 9, 2],
        (RULER, "batch"): [10, 18, 40],
        (CLUSTER, "batch"): [7],
        (CLUSTER, "single"): [1_100],
        (ENGINE, "load"): [5_000],
        (RULER, "load"): [8_000],
        (QUAMINA, "rules loaded"): [1_234],
        (QUAMINA, "load abandoned after"): [30],
    }
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    record.write(report.CSV, report.results_of("W0", 100_000, samples).figures())
    lines = record.read(report.CSV)
    for text in ("| **2** / 18 |", "| 5,000 / **8,000** |", "quamina loaded only 1,234 rules in 30 s"):
        assert text in report.headline(lines)
    assert "| cluster, one event per call, µs |" in report.headline(lines)
    assert "| 7 | 1,100 |" in report.headline(lines)
    columns = {"engine, batch": "time", "event-ruler / engine, batch": "speed-up"}
    assert "| 2 (1 to 9) | 10 (2 to 20) |" in Table(report.CSV, "make peers", columns, run_per_row=True)()
