"""The benchmark of whole sites: its oracles, its meter, and one small run."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from benchmarks.reports import figures
from benchmarks.service import traffic
from benchmarks.service.__main__ import main
from benchmarks.service.meter import Meter
from benchmarks.service.oracle import Oracle
from benchmarks.service.sites import SITES
from benchmarks.service.summary import CAPACITY_TARGETS
from pubsub_cluster import Cluster, Engine
from pubsub_cluster.papers.common.measuring import record
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer

USERS = 60


@pytest.mark.parametrize("name", SITES)
def test_oracle_and_engine_agree_after_edits(name: str) -> None:
    site, rng, engine = SITES[name], Random(1), Engine()
    oracle, events = Oracle(site), []
    for number in range(USERS + 20):
        form, user = site.form(rng, USERS), f"u{number % USERS}"
        oracle.put(user, form)
        engine.subscribe(form.expression(), id=user, replace=True)
        other = site.event(rng, USERS)
        fitting = other | form.wanted()
        assert user in oracle.match(fitting)
        events += [fitting, *(fitting | {field: other[field]} for field in form.wanted())]
        events += [fitting | {"text": word} for word in getattr(form, "without", ())]
    matches = engine.publish(events, ids=True)
    for at, event in enumerate(events):
        oracle.check(event, matches.ids_of(at))


@pytest.mark.parametrize("wrong", [[], ["a", "a"], ["a", "b"]])
def test_a_missing_repeated_or_extra_user_is_caught(wrong: list[str]) -> None:
    site, rng = SITES["price-alerts"], Random(1)
    oracle, form = Oracle(site), site.form(rng, 1)
    oracle.put("a", form)
    event = site.event(rng, 1) | form.wanted()
    oracle.check(event, ["a", "editing"], ignored={"editing"})
    with pytest.raises(WrongAnswer):
        oracle.check(event, wrong, ignored={"editing"})


def test_the_meter_counts_a_child_that_has_ended_once(tmp_path: Path) -> None:
    child = "import time\nfor s in 0.1, 0.3:\n while time.process_time() < s: pass\n print(); input()"
    parent = "import subprocess, sys; subprocess.run(sys.argv[1:]); print(); input()"
    python, meter, laps = [sys.executable, "-Suc"], Meter(tmp_path), []
    command = [*python, parent, *python, child, "pubsub_cluster.compiler"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        for is_sampled in (True, False, True):
            process.stdout.readline()
            laps += [meter.lap()] if is_sampled else []
            process.stdin.write(b"\n")
    seconds = [lap[f"{kind} CPU [s]"] for lap in laps for kind in ("compiler", "other")]
    assert seconds == pytest.approx([0.1, 0, 0, 0.2], abs=0.07)


def test_another_checkout_is_run_and_never_recorded(tmp_path: Path, monkeypatch, capsys) -> None:
    monkeypatch.setattr("pubsub_cluster.papers.common.measuring.quiet.await_quiet", lambda: None)
    for name, status in (("pubsub_cluster", 42), ("benchmarks", 43)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text(f"raise SystemExit({status})")
    (tmp_path / "pubsub_cluster" / "cluster.py").touch()
    with pytest.raises(SystemExit, match="price-alerts, 5 failed: it ended with status 42"):
        main(["--checkout", str(tmp_path), "--sizes", "5"])
    with pytest.raises(SystemExit):
        main(["--checkout", str(tmp_path), "--keep"])
    assert "cannot be combined with --keep" in capsys.readouterr().err


@pytest.mark.cluster
def test_the_consumer_acknowledges_with_its_next_receive() -> None:
    with Cluster() as cluster, cluster.client() as client:
        client.queue_put("mail")
        client.subscribe("price < 5", owner="ann")
        client.publish({"price": 1})
        items = traffic.receive_next(client, "mail", 60, None)
        assert (len(items), client.queue_get("mail")["leased"]) == (1, 1)
        assert not traffic.receive_next(client, "mail", 0, items)
        assert client.queue_get("mail")["leased"] == 0


@pytest.mark.slow
@pytest.mark.cluster
def test_a_run_fills_the_tables_and_keeps_other_rows(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    monkeypatch.setattr("pubsub_cluster.papers.common.measuring.quiet.OTHER_CORES_MAX", float("inf"))
    record.write("service", [record.Figure("restart", 1, "s", workload="marketplace", subscriptions=7)])
    assert main(["--keep", "--sites=price-alerts", "--sizes=2000", "--seconds=2", "--rounds=1"]) == 0
    assert {line["figure"]: float(line["value"]) for line in record.read("service")}["rebuilt: builds"] >= 1
    assert "\n| price-alerts, 2,000 |" in figures.BLOCKS["service"]()
    assert "\n| marketplace, 7 |" in figures.BLOCKS["sizing"]()
    assert "\n| price-alerts, 2,000 |" in figures.BLOCKS["sizing"]()


def test_ageing_needs_the_capacity_phases(capsys) -> None:
    with pytest.raises(SystemExit):
        main(["--pairs=5"])
    assert "--pairs needs --phases capacity" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.cluster
def test_capacity_is_recorded_beside_the_tables(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "service.csv").write_bytes((record.RESULTS / "service.csv").read_bytes())
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    monkeypatch.setattr("pubsub_cluster.papers.common.measuring.quiet.OTHER_CORES_MAX", float("inf"))
    tables = {name: figures.BLOCKS[name]() for name in ("service", "sizing")}
    sizes = ["--sizes=1000", "--events=400", "--pairs=3000", "--rounds=1"]
    assert main(["--keep", "--phases=capacity", "--sites=price-alerts", *sizes]) == 0
    found = {line["figure"]: float(line["value"]) for line in record.read("service")}
    assert found["repeats"] == 0 < found["saved again: matches"] and found["saved again: pairs"] >= 3_000
    assert all(name in found for name in CAPACITY_TARGETS if "baseline" not in name)
    assert tables == {name: figures.BLOCKS[name]() for name in tables}
