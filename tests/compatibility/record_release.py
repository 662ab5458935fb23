"""Record the stored formats of the importable version: ``record_release.py VERSION``.

Put the checkout to record on ``PYTHONPATH``.
"""

import contextlib
import functools
import json
import os
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

import record_alerts
import record_applications
import record_queues
import record_recovery
import record_searches
import record_weekly

from pubsub_cluster import Client, Cluster, Engine, Limits, PoisonBatchError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.system import fault_points

RELEASES = Path(__file__).absolute().parent / "releases"
SUBSCRIPTIONS: list[dict[str, Any]] = [
    {"id": "range", "expr": "price BETWEEN 1.5 AND 10", "owner": "ann", "metadata": {"level": 3}},
    {"id": "set", "expr": 'city IN ("Köln", "Oslo") AND NOT EXISTS closed'},
    {"id": "like", "expr": 'note LIKE "*th?ck*fog*"'},
    {"id": "regex", "expr": 'note MATCHES "^cl[a-z]+$" OR user.admin = true'},
    {"id": "any", "expr": 'ANY ATTRIBUTE CONTAINS "slo"'},
    {"id": "future", "expr": "price > 0", "valid_from": 7_000_000_000_000_000},
]
EVENTS: list[dict[str, Any]] = [
    {"price": 2, "city": "Köln", "note": "thick, cold fog"},
    {"price": 11, "city": "Oslo", "closed": True, "note": "clear"},
    {"user": {"admin": True}},
    {"price": 1},
]
ANSWERS = [["like", "range", "set"], ["any", "regex"], ["regex"], []]

# What release 0.1.0 could not store, by id: dialect, expression and an event that matches only this one.
LATER_RULES: dict[str, tuple[str | None, Any, dict[str, Any]]] = {
    "words": (None, 'text CONTAINS WORDS "thick fog"', {"text": "a thick fog, again"}),
    "some": (None, 'ANY items (sku = "x" AND qty > 5)', {"items": [{"sku": "y"}, {"sku": "x", "qty": 6}]}),
    "every": (None, 'EXISTS files AND ALL files (@ SUFFIX ".md")', {"files": ["a.md", "b.md"]}),
    "position": (None, 'legs[1].to = "OSL"', {"legs": [{"to": "CGN"}, {"to": "OSL"}]}),
    "null": (None, "gate IS JSON NULL AND gate IS PRESENT AND crew IS OBJECT", {"gate": None, "crew": {}}),
    "arithmetic": (None, "stop - start > 5", {"start": 1, "stop": 7}),
    "cast": (None, "NUMBER(amount) > 10", {"amount": "10.5"}),
    "distance": (None, "POINT(lat, lon) WITHIN 5 km OF (52.5, 13.4)", {"lat": 52.51, "lon": 13.41}),
    "eventbridge": (
        "eventbridge",
        {"detail": {"state": [{"prefix": "stop"}]}},
        {"detail": {"state": "stopped"}},
    ),
    "sns": ("sns", {"total": [{"numeric": [">", 100]}]}, {"total": 101}),
    "sql": ("sql", "source LIKE 'aws.%' AND retries BETWEEN 1 AND 3", {"source": "aws.ec2", "retries": 2}),
}
TENANT = "acme"
STORED = ["data", "backup", "layout", "statistics", "matches", "catalogues.json"]
STORED += ["engine", "service", "expected.json", *record_queues.STORED]
TRANSIENT = (".log", "lock", "reserve", "-shm")
WAIT_S_MAX = 600.0


def catalogue(client: Client | Engine) -> dict[str, list[Any]]:
    """Return the description of all subscriptions, by id."""
    described = client.describe_many([one.id for one in client.subscriptions()], expressions=True)
    fields = ("handle", "owner", "expr", "valid_from", "valid_until", "metadata")
    return {one["id"]: [one[field] for field in fields] for one in described}


def answers(client: Client | Engine, events: list[dict[str, Any]]) -> list[list[str]]:
    """Return the sorted ids that each event matches."""
    matches = client.publish(events, ids=True)
    return [sorted(matches.ids_of(index)) for index in range(len(events))]


def unpack(version: str, folder: Path) -> None:
    """Write what a release stored into `folder`."""
    with tarfile.open(RELEASES / f"{version}.tar.gz") as archive:
        archive.extractall(folder)


def _run_pipeline() -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    Path("rules.ndjson").write_text("\n".join(map(json.dumps, SUBSCRIPTIONS)))
    pq.write_table(pa.table({"event_id": [1, 2], "price": [2, 11]}), "events.parquet")
    for command in (
        "statistics events.parquet --output statistics",
        "build rules.ndjson --output layout",
        "match events.parquet --layout layout --output matches",
    ):
        cli.main(["pipeline", *command.split(), "--cores", "1"], standalone_mode=False)


def _run_cluster() -> None:
    """Leave a snapshot (that of the layout), changes after it, a waiting notification and a backup."""
    here = Path.cwd()
    cluster = Cluster(here / "data", layout=here / "layout", pin=False, start_timeout_s=WAIT_S_MAX)
    with cluster, cluster.client() as client:
        catalogues = {"layout": catalogue(client)}
        client.subscribe("price > 1", id="removed")
        client.subscribe("price = -1", id="later")
        client.update("later", "price = -2")
        client.unsubscribe("removed")
        with client.listen("ann", durable="mailer", by_hand=True):
            client.publish(EVENTS)
        client.backup(here / "backup", full=False)
        catalogues["data"] = catalogue(client)
    Path("catalogues.json").write_text(json.dumps(catalogues))


def _subscribe_later_rules(client: Client | Engine) -> dict[str, Any]:
    """Subscribe to `LATER_RULES`; return the catalogue, the events and their answers."""
    for name, (dialect, expression, _) in LATER_RULES.items():
        client.subscribe(expression, dialect=dialect, id=name, owner=name, metadata={"rule": name})
    events = [event for _, _, event in LATER_RULES.values()]
    expected = [[name] for name in LATER_RULES]
    assert answers(client, events) == expected
    return {"catalogue": catalogue(client), "events": events, "answers": expected}


def _save_engine() -> dict[str, Any]:
    engine = Engine(limits=Limits(metadata_size_bytes_max=100))
    expected = _subscribe_later_rules(engine)
    engine.save("engine")
    return expected


def _poison_a_batch(client: Client, fault_point: Path) -> None:
    """Kill the worker twice while it matches one batch."""
    fault_point.touch()
    pending = client.publish_soon([{"poison": 1}])
    deadline_s = time.monotonic() + WAIT_S_MAX
    while fault_point.exists() and time.monotonic() < deadline_s:
        time.sleep(0.001)
    fault_point.touch()
    with contextlib.suppress(PoisonBatchError):
        pending.result()
    assert any(Path("service", "poison").iterdir())


def _run_service() -> dict[str, Any]:
    """Leave the directory of a killed cluster: settings, an account, a tenant, an outbox, a poison batch."""
    here = Path.cwd()
    os.environ[fault_points.VARIABLE] = str(here)
    start = functools.partial(Cluster, here / "service", pin=False, start_timeout_s=WAIT_S_MAX)
    with start() as cluster, cluster.client(tenant=TENANT, timeout_s=WAIT_S_MAX) as client:
        _poison_a_batch(client, here / "before.page.write")
        with client.listen("words", durable="mailer", by_hand=True):
            expected = _subscribe_later_rules(client)
    # The kill leaves `cluster.json` and the write-ahead logs.
    with start() as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.tune_set("multicast_groups", 7)
        client.tune_import_statistics(here / "statistics")
        client.quota(TENANT, subscriptions=50)
        client.subscribe("x = 1", id="default tenant")
        credentials = client.account_add("app", roles=["publisher", "subscriber"], tenant=TENANT)
        cluster.kill()
    return {**expected, "credentials": credentials}


def record(version: str) -> None:
    """Write the archive of a release; an existing one is never replaced."""
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        _run_pipeline()
        _run_cluster()
        Path("expected.json").write_text(json.dumps({"engine": _save_engine(), "service": _run_service()}))
        record_queues.record_queues()
        record_queues.record_stream()
        stored = list(STORED)
        if version not in record_alerts.EARLIER:
            record_alerts.record_alerts()
            record_alerts.record_keyed_stream()
            stored += record_alerts.STORED
        if version not in record_applications.EARLIER:
            record_applications.record_applications()
            record_applications.record_timed_stream()
            stored += record_applications.STORED
        if version not in record_recovery.EARLIER:
            record_recovery.record_recovery()
            stored += record_recovery.STORED
        if version not in record_weekly.EARLIER:
            record_weekly.record_weekly()
            stored += record_weekly.STORED
        if version not in record_searches.EARLIER:
            record_searches.record_searches()
            stored += record_searches.STORED
        with tarfile.open(RELEASES / f"{version}.tar.gz", "x:gz") as archive:
            for name in stored:
                archive.add(name, filter=lambda entry: None if entry.name.endswith(TRANSIENT) else entry)


if __name__ == "__main__":
    record(sys.argv[1])
