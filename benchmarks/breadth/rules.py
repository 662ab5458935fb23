"""Loading rules, and storing them."""

import csv
import os
import pickle
import re
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import shapely  # type: ignore[import-untyped]
import yaml

from benchmarks.breadth.job_board import (
    EQUAL_FORMS,
    FORMS,
    Rule,
    committed,
    database,
    draw_events,
    draw_rules,
    expected,
    items,
    write_lines,
)
from benchmarks.breadth.meter import Meter, Service, command, cpu_s, serving
from pubsub_cluster import Engine

SIGMA = r"""title: {0.id}
logsource: {{product: windows, category: process_creation}}
detection:
  selection:
    Image|endswith: ['\{0.words[0]}.exe', '\{0.words[1]}.exe']
    CommandLine|contains|all: [' -{0.words[2]}', '{0.city}']
  filter:
    ParentImage|startswith: 'C:\{0.trades[0]}\'
  condition: selection and not filter
"""
LOG = {"Channel": "Microsoft-Windows-Sysmon/Operational", "EventID": 1, "Image": "C:\\a.exe"}


def _compiled(some: list[Rule]) -> object:
    re.purge()
    return [re.compile(one.regex()) for one in some]


def _areas(some: list[Rule]) -> object:
    areas = [shapely.Polygon(one.ring()) for one in some]
    return shapely.is_valid(areas), shapely.STRtree(areas), database(some)


def rules(meter: Meter) -> None:
    """Each form of rule into an `Engine`, up to its first matches; beside SQLite, `re`, Shapely or PyYAML."""
    everything, events = draw_rules(meter.seed, meter.size(20_000)), draw_events(meter.seed, 5)
    baselines = {"regex": _compiled, "polygon": _areas}

    def load(form: str, some: list[Rule], is_single: bool) -> None:
        engine = Engine()
        if is_single:
            for one in items(some, form):
                engine.subscribe(one.pop("expr"), **one)
        else:
            engine.subscribe_many(items(some, form))
        engine.rebuild()
        found = [name for event in events for name in engine.match(event)]
        assert len(engine) == len(some) and (form not in EQUAL_FORMS or found == expected(some, events))

    for form, is_single in *((form, False) for form in FORMS), ("text", True), ("search", True):
        if meter.wants(name := f"{'subscribe' if is_single else 'subscribe_many'} {form}"):
            load(form, draw_rules(-meter.seed, 30), is_single)  # loads the kernels
            some = everything[: meter.size(3_000)] if form in baselines else everything
            baseline = partial(baselines.get(form, database), some)
            meter.row(name, len(some), partial(load, form, some, is_single), baseline)
    some, log = everything[: meter.size(1_000)], write_lines("log.ndjson", [LOG])
    text = f"# {time.time_ns()}\n" + "---\n".join(map(SIGMA.format, some))  # a new text is in no cache
    Path("sigma.yml").write_text(text)
    match = partial(command, "match", "--rules", "sigma.yml", log)
    for name in "match, new Sigma rules", "match, cached Sigma rules":
        is_needed = meter.wants("match, cached Sigma rules")
        meter.row(name, len(some), match, lambda: [*yaml.load_all(text, yaml.CSafeLoader)], is_needed)


def loading(meter: Meter) -> None:
    """Rules into a cluster by each entrance, until they are indexed; beside SQLite."""
    some, events = draw_rules(meter.seed, meter.size(30_000)), draw_events(meter.seed, 20)
    listed, db = list(items(some)), database(some)
    write_lines("rules.ndjson", listed)
    Path("rules.yaml").write_text(yaml.dump(listed, Dumper=yaml.CSafeDumper))
    with open("rules.csv", "w", newline="") as file:
        csv.writer(file).writerows([listed[0], *map(dict.values, listed)])
    entrances: dict[str, Callable[[Service], object]] = {
        "Client.subscribe_many text": lambda service: service.client.subscribe_many(items(some)),
        "Client.subscribe_many search": lambda service: service.client.subscribe_many(items(some, "search")),
        "Client.subscribe_many sql": lambda service: service.client.subscribe_many(items(some, "sql")),
        "Client.apply": lambda service: service.client.apply("all", items(some)),
        "command load ndjson": lambda service: service.command("load", "rules.ndjson"),
        "command load csv": lambda service: service.command("load", "rules.csv"),
        "command apply ndjson": lambda service: service.command("apply", "rules.ndjson", "--name", "all"),
        "command apply yaml": lambda service: service.command("apply", "rules.yaml", "--name", "all"),
        "HTTP load": lambda service: service.http("POST", "/v1/subscriptions", listed),
        "HTTP apply": lambda service: service.http("PUT", "/v1/sets/all", {"rules": listed}),
    }

    def load(name: str, service: Service) -> None:
        entrances[name](service)
        service.settle(found := service.client.publish(events, ids=True).ids)
        assert "search" in name or found == expected(some, events)

    def compare() -> bool:
        return dict(committed(db, "SELECT id, expr FROM rules")) == {one.id: one.text() for one in some}

    for name, enter in entrances.items():
        if meter.wants(name + ", unchanged" * ("apply" in name)):
            with serving(http="HTTP" in name) as service:
                meter.row(name, len(some), partial(load, name, service), partial(database, some), True)
                if "apply" in name:
                    meter.row(f"{name}, unchanged", len(some), partial(enter, service), compare)


def store(meter: Meter) -> None:
    """Saving, loading, pickling, a restart, backups and a restore; beside SQLite."""
    some, [event] = draw_rules(meter.seed, count := meter.size(100_000)), draw_events(meter.seed, 1)
    db, answer, backup = database(some), expected(some, [event]), os.path.abspath("backup")
    (engine := Engine()).subscribe_many(items(some))
    copy_s = cpu_s(partial(db.execute, "VACUUM INTO 'copy.db'"))
    read_s = cpu_s(partial(committed, db, "SELECT * FROM rules"))

    def check(other: Engine) -> None:
        assert other.match(event) == answer

    def check_cluster(result: object) -> None:
        assert client.publish(event, ids=True).ids == answer
        service.settle()

    def restart() -> None:
        service.cluster.stop()
        check_cluster(service.cluster.start())

    check(engine)
    meter.row("Engine.save", count, partial(engine.save, "saved"), copy_s, is_needed=True)
    meter.row("Engine.load", count, lambda: check(Engine.load("saved")), read_s)
    meter.row("Engine, pickled", count, lambda: check(pickle.loads(pickle.dumps(engine))), read_s + copy_s)
    with serving() as service:
        client = service.client
        check_cluster(client.subscribe_many(items(some)))
        meter.row("stop and start", count, restart, read_s)
        meter.row(
            "backup of rules", count, partial(client.backup, backup, full=False), copy_s, is_needed=True
        )
        meter.row("full backup", count, partial(client.backup, f"{backup}.full", full=True), copy_s)
        meter.row("verify", count, client.verify, partial(committed, db, "PRAGMA integrity_check"))
        meter.row("restore", count, lambda: check_cluster(client.restore(backup)), partial(database, some))
