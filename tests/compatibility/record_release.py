"""Record the API and the stored formats of the installed version: ``record_release.py VERSION``."""

from __future__ import annotations

import contextlib
import json
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import public_api

from pubsub_cluster import Client, Cluster
from pubsub_cluster.cli.main import cli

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


def catalogue(client: Client) -> dict[str, list[Any]]:
    """Return a cluster's description of its subscriptions."""
    described = client.describe_many([one.id for one in client.subscriptions()], expressions=True)
    fields = ("handle", "owner", "expr", "valid_from", "valid_until", "metadata")
    return {one["id"]: [one[field] for field in fields] for one in described}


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
    cluster = Cluster(here / "data", layout=here / "layout", pin=False, start_timeout_s=600)
    with cluster, cluster.client() as client:
        catalogues = {"layout": catalogue(client)}
        client.subscribe("price > 1", id="removed")
        client.subscribe("price = -1", id="later")
        client.update("later", "price = -2")
        client.unsubscribe("removed")
        with client.listen("ann", durable="mailer", by_hand=True):
            client.publish(EVENTS)
        client.backup(here / "backup")
        catalogues["data"] = catalogue(client)
    Path("catalogues.json").write_text(json.dumps(catalogues))


def record(version: str) -> None:
    """Write the two files of a release; existing ones are never replaced."""
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        _run_pipeline()
        _run_cluster()
        with tarfile.open(RELEASES / f"{version}.tar.gz", "x:gz") as archive:
            for name in ("data", "backup", "layout", "statistics", "matches", "catalogues.json"):
                archive.add(
                    name, filter=lambda entry: None if entry.name.endswith((".log", "lock")) else entry
                )
    with (RELEASES / f"{version}.api.txt").open("x") as file:
        file.writelines(f"{line}\n" for line in sorted(public_api.describe()))


if __name__ == "__main__":
    record(sys.argv[1])
