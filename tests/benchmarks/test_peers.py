"""The comparison with other matchers, as far as it runs without Java, Go, npm and nats-server."""

import contextlib
import hashlib
import itertools
import subprocess
import sys
import zipfile
from pathlib import Path
from random import Random

import orjson
import pytest

from benchmarks.peers import __main__ as command
from benchmarks.peers import churn, fetch, nats_server, report, rules, services, workloads
from benchmarks.peers.comparison import Comparison, Samples, Settings, check
from benchmarks.peers.contender import Contender
from benchmarks.peers.driver import batches_of
from benchmarks.peers.process import DriverError
from benchmarks.peers.sides import ClusterSide, Message, OnEvent
from benchmarks.peers.systems import (
    CLUSTER,
    ENGINE,
    HYPERSCAN,
    LUCENE,
    QUAMINA,
    RE2_FILTER,
    RULER,
    System,
    can_run,
    configure,
)
from benchmarks.reports import figures
from benchmarks.reports.tables import NOT_MEASURED, Table
from benchmarks.workloads.conditions import Rule, expression
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster import Engine
from pubsub_cluster.papers.common.measuring import record
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer

DIGESTS = {"W0": "46a4843eeadf", "SERVICE": "0761598d1f7f", "NESTED": "edd33fad660b", "TEXT": "9d9f7cce2833"}


def compare(*systems: System) -> Samples:
    workload = workloads.WORKLOADS["NESTED"]._replace(events=1_200)
    return Comparison(workload, 3_000, Settings(rounds=2, loads=1, warm_up_s=0)).run(systems)


def test_baseline_system_runs_the_other_checkout(tmp_path):
    folder = "benchmarks/peers"
    (tmp_path / "pubsub_cluster").mkdir()
    (tmp_path / folder).mkdir(parents=True)
    (tmp_path / folder / "driver.py").write_text("import pubsub_cluster")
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
    texts = [expression(rule).decode() for rule in draw.rules]
    events = [draw.event(number) for number in range(50)]
    assert hashlib.sha256(orjson.dumps([texts, events])).hexdigest()[:12] == DIGESTS[name]


def test_one_webhook_rule_in_a_thousand_matches_its_payload(monkeypatch: pytest.MonkeyPatch) -> None:
    payload = {"action": "opened", "repository": {"full_name": "a/b"}, "issue": {"labels": [{"name": "bug"}]}}
    monkeypatch.setattr(workloads, "webhook_payloads", lambda: [payload, {"zen": "no repository"}])
    oracle = Oracle(workloads.WORKLOADS["WEBHOOKS"].draw(Random(1), 2_500).rules)
    assert oracle.match(orjson.dumps(payload)) == [0, 1_000, 2_000]
    assert oracle.match(orjson.dumps({**payload, "issue": {}})) == []


def test_patterns_are_nested_and_unsupported_rules_left_out() -> None:
    rule: Rule = [("a.b", "not in", ["x"]), ("a.c", "range", (1, 2))]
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
@pytest.mark.slow
def test_engine_and_cluster_are_measured() -> None:
    samples = compare(configure(ENGINE, "NESTED"), configure(CLUSTER, "NESTED"))
    for system in (ENGINE, CLUSTER):
        assert all(min(samples[system, quantity]) > 0 for quantity in report.COLUMNS)
        assert len(samples[system, "change"]) == 2
    assert samples[CLUSTER, "fallback events"] == [0]


def test_a_system_that_drops_a_condition_is_caught() -> None:
    with pytest.raises(WrongAnswer):
        compare(configure(ENGINE, "NESTED")._replace(spell=lambda rule: expression(rule[:1])))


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
        (ENGINE, "load"): [5_000],
        (RULER, "load"): [8_000],
        (QUAMINA, "rules loaded"): [1_234],
        (QUAMINA, "load abandoned after"): [30],
    }
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    record.write(report.CSV, report.results_of("W0", 100_000, samples).figures())
    lines = record.read(report.CSV)
    for text in (
        "W0, 100,000 | `Engine` | **2 (1 to 9)** | - | - | 5,000 | - |",
        "|  | event-ruler | 18 (10 to 40) | - | - | **8,000** | - |",
        "quamina loaded only 1,234 rules in 30 s",
    ):
        assert text in report.headline(lines)
    assert report.losses(lines) == "- **Loading:** event-ruler on W0."
    columns = {"engine, batch": "time", "event-ruler / engine, batch": "speed-up"}
    assert "| 2 (1 to 9) | 10 (2 to 20) |" in Table(report.CSV, "make peers", columns, run_per_row=True)()


def test_oracle_and_engine_agree_on_word_alerts() -> None:
    draw = workloads.WORKLOADS["WORDS"].draw(Random(1), 40)
    oracle, engine = Oracle(draw.rules), Engine()
    for number, rule in enumerate(draw.rules):
        engine.subscribe(expression(rule).decode(), id=str(number))
    events = [orjson.dumps(draw.event(number)) for number in range(0, 300, 5)]
    found = list(map(oracle.match, events))
    assert found == [sorted(map(int, engine.match(event))) for event in events]
    assert all(found[::2])
    assert not all(found[1::2])  # a phrase in reverse order


@pytest.mark.parametrize("name", ["ADS", "LOGS"])
def test_oracle_and_engine_agree_on_campaigns_and_log_alerts(name: str) -> None:
    draw = workloads.WORKLOADS[name].draw(Random(1), 60)
    oracle, engine = Oracle(draw.rules), Engine()
    for number, rule in enumerate(draw.rules):
        engine.subscribe(expression(rule).decode(), id=str(number))
    events = [orjson.dumps(draw.event(number)) for number in range(100)]
    found = list(map(oracle.match, events))
    assert found == [sorted(map(int, engine.match(event))) for event in events]
    assert any(found)


def test_regex_libraries_are_measured_on_the_patterns_they_accept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = {"patterns": [r"(?i)fox/(\d+)", "^Bot ", "x*"], "texts": ["Firefox/1", "Bot FOX/2", "a Bot "]}
    monkeypatch.setattr(fetch, "USER_AGENTS", tmp_path / "agents.zip")
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    with zipfile.ZipFile(fetch.USER_AGENTS, "w") as archive:
        archive.writestr("patterns.json", orjson.dumps(data))
    workload = workloads.WORKLOADS["AGENTS"]._replace(events=30, singles=3)
    systems = [configure(name, "AGENTS") for name in (ENGINE, RE2_FILTER, HYPERSCAN)]
    samples = Comparison(workload, 3, Settings(rounds=1, warm_up_s=0)).run(systems)
    assert [samples[one.name, "matches"] for one in systems] == [[2], [2], [1]]
    record.write(report.CSV, report.results_of("AGENTS", workload.rules, samples).figures())
    text = figures.BLOCKS["peers-headline"]()
    assert "AGENTS: Hyperscan ran the 2 rules it can express." in text and "|  | `re2.Filter` |" in text


def test_user_agents_are_skipped_without_their_data(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setattr(command.gc, "disable", lambda: None)
    monkeypatch.setattr(fetch, "USER_AGENTS", tmp_path / "absent.zip")
    assert command.main(["AGENTS"]) == 0
    assert f"AGENTS is skipped: {fetch.USER_AGENTS} is not there" in capsys.readouterr().err


def test_only_lucene_gets_word_alerts() -> None:
    assert [can_run(system, "WORDS") for system in (ENGINE, RULER, QUAMINA, LUCENE)] == [1, 0, 0, 1]
    assert not can_run(f"{LUCENE}:1+100", "TEXT")
    assert rules.phrase([("text", "words", "red car")]) == b"red car"
    assert rules.phrase([("text", "words", "red car"), ("price", "=", 1)]) is None


def test_a_run_that_no_selected_system_can_do_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command.gc, "disable", lambda: None)
    with pytest.raises(SystemExit, match="WORDS:5 failed: quamina cannot express its rules"):
        command.main(["WORDS:5", "--system", QUAMINA])


def test_rules_that_a_peer_had_no_time_to_add_are_not_expected_of_it() -> None:
    script = "import sys\nfor line in sys.stdin: open('answers', 'w').write('r7\\n'); print(1, flush=True)"
    peer = Contender(System("peer", (sys.executable, "-c", script)))
    with contextlib.closing(peer.process):
        _, answers = peer.change(7, [[("a", "=", 1)]] * 3, [b"{}"] * 3)
    assert (answers, peer.unsupported) == ({0: [7]}, {8, 9})


def test_churn_and_loading_are_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(churn, "EVENTS", 20)
    found = {one.figure: one for one in churn.measure(50).figures()}
    assert found["rules replaced"].value == 30
    assert found[churn.LONGEST].value >= found[churn.TAIL].value > 0
    assert found[churn.READY_RATIO].value == found[churn.LOADED].value / found[churn.SUBSCRIBED].value
    assert (found[churn.LONGEST].target, found[churn.READY_RATIO].target) == ("<= 50", "<= 0.1")


def test_churn_catches_a_removed_rule_that_still_matches() -> None:
    class Forgetful(Engine):
        def unsubscribe(self, id: str) -> None:
            pass

    engine = Forgetful()
    engine.subscribe("a = 1", id="r0")
    with pytest.raises(WrongAnswer, match=r"expected \['new0'\]"):
        churn.churn(engine, [churn.Case(b'{"a": 1}', [0])], ["a = 1"])


@pytest.fixture
def quick_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"TOPICS": 2, "LISTENERS_PER_TOPIC": 2}.items():
        monkeypatch.setattr(services, name, value)
    monkeypatch.setattr("benchmarks.peers.sides.SETTLE_S", 0)
    monkeypatch.setattr(services, "wait_until_idle", lambda pid: None)


@pytest.mark.cluster
@pytest.mark.usefixtures("quick_turns")
def test_requests_and_deliveries_of_a_cluster_are_measured() -> None:
    with contextlib.ExitStack() as cleanup:
        results = services.compare(ClusterSide(cleanup), [], workloads.service(Random(1), 2_000), 2, 10)
    deliveries = itertools.product((CLUSTER, services.BATCHED), (services.LIVE, services.DURABLE))
    for system, kind in [(CLUSTER, services.REQUEST), *deliveries]:
        total, servers = (
            results.values[f"{system}, {kind}{part}", "us"] for part in ("", ", without the client")
        )
        assert len(total) == 2
        assert 0 < servers[0] < total[0]
    assert [values for (figure, _), values in results.values.items() if "lost" in figure] == [[0]] * 4


class Repeater:
    """A side that calls each listener of a topic as often as `counts` says, in turn."""

    name = "peer"

    def __init__(self, *counts: int) -> None:
        self._counts = itertools.cycle(counts)
        self._listeners: list[tuple[str, OnEvent]] = []
        self.pids, self.receive, self.settle = list, lambda seconds: None, lambda: None

    def listen(self, name: str, topic: str, is_durable: bool, on_event: OnEvent) -> None:
        self._listeners.append((topic, on_event))

    def send(self, messages: list[Message], is_durable: bool) -> None:
        for (topic, event), (wanted, on_event) in itertools.product(messages, self._listeners):
            for _ in range(next(self._counts) if topic == wanted else 0):
                on_event(orjson.loads(event))

    def turn(self) -> services.Turn:
        return services.Audience(self, services.LIVE).turn(self.send, iter([[{"number": 0}, {"number": 1}]]))


@pytest.mark.usefixtures("quick_turns")
def test_lost_deliveries_are_counted_and_repeated_ones_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "SILENCE_S_MAX", 0)
    assert Repeater(1, 1, 1, 0).turn().lost_count == 1
    with pytest.raises(WrongAnswer, match="live-0-0 got event 0 once too often"):
        Repeater(2, 0).turn()
    with pytest.raises(WrongAnswer, match="none of 4 deliveries"):
        Repeater(0).turn()


def test_a_missing_or_failing_nats_server_is_explained(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(nats_server, "SYSTEM_FOLDER", str(tmp_path))
    with pytest.raises(DriverError, match="apt install nats-server"):
        services.measure(10, 1)
    (tmp_path / "nats-server").write_text('#!/bin/sh\necho "refused $1 $2"\n')
    (tmp_path / "nats-server").chmod(0o700)
    with pytest.raises(DriverError, match=r"did not start:\nrefused --addr 127\.0\.0\.1"):
        services.measure(10, 1)


def test_pages_show_each_run_once_it_is_recorded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    names = ("large-engine", "service-claim")
    earlier = {(ENGINE, "batch"): [1.0], (ENGINE, "load and first match"): [3.0]}
    record.write(report.CSV, report.results_of("W0", 100_000, earlier).figures())
    assert [figures.BLOCKS[name]() for name in names] == [NOT_MEASURED] * len(names)

    quantities = ("batch", "single", "change", "load", "memory")
    samples: Samples = {(LUCENE, quantity): [24] for quantity in quantities}
    samples |= {(ENGINE, quantity): [2 if quantity == "batch" else 6] for quantity in quantities}
    usual, large = (report.results_of("WORDS", size, samples) for size in (50_000, 500_000))
    for results in (usual, large):
        record.write(report.CSV, results.figures(), keep_others=True)
    text = "".join(figures.BLOCKS[name]() for name in (*names, "peers-headline"))
    for shown in (
        "| WORDS, 500,000 | 2 | 6 | 6 | 6 |",
        "WORDS, 50,000 | `Engine` | **2** | **6** | **6** | 6 | **6** |\n|  | Lucene Monitor | 24 |",
    ):
        assert shown in text
    assert text.count("WORDS, 50,000") == text.count("WORDS, 500,000") == 1


def test_oracle_and_engine_agree_on_saved_searches() -> None:
    workload = workloads.WORKLOADS["MARKETPLACE"]
    draw, spell = workload.draw(Random(1), 20), configure(ENGINE, "MARKETPLACE").spell
    oracle, engine = workload.oracle(draw.rules), Engine()
    engine.subscribe_many({"expr": spell(rule).decode(), "id": str(at)} for at, rule in enumerate(draw.rules))
    events = [orjson.dumps(draw.event(0) | rule[0][2].wanted() | {"price": 1_000}) for rule in draw.rules]
    found = list(map(oracle.match, events))
    assert found == [sorted(map(int, engine.match(event))) for event in events]
    assert any(found) and not all(found)
