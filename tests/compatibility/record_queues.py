"""Records a data directory with queues, a webhook and a set, and a stream's checkpoint."""

import inspect
import json
import time
from pathlib import Path
from typing import Any

from pubsub_cluster import Client, Cluster
from pubsub_cluster.cli.main import cli
from tests.support.webhook_server import WebhookServer

STORED = ["queues", "queues.backup", "queues.json", "stream", "stream.json"]
TENANT = "shop"
RULES = [
    {"id": "cheap", "expr": "price < 10", "owner": "ann", "metadata": {"mail": "ann@example.com"}},
    {"id": "paused", "expr": "price < 20", "owner": "bob", "enabled": False},
]
EVENTS = [{"id": number, "price": number} for number in (1, 2, 3)]
ALARM_TENANT = "plant"
FREEZER = {"site": "north", "room": 1}
TEN_YEARS_S = 3_650 * 86_400
WAIT_S_MAX = 600.0


def start(data_dir: Path, **settings: Any) -> Cluster:
    """Return a cluster whose webhooks may post to loopback."""
    return Cluster(data_dir, pin=False, start_timeout_s=WAIT_S_MAX, webhook_allow=["127.0.0.1"], **settings)


def _raise_alarm(cluster: Cluster) -> None:
    with cluster.client(tenant=ALARM_TENANT, timeout_s=WAIT_S_MAX) as client:
        client.subscribe("celsius > 8", clear_when="celsius < 6", id="warm", owner="ann")
        client.queue_put("alarms", key=list(FREEZER), key_ttl_s=TEN_YEARS_S, notify_cleared=True)
        client.publish([FREEZER | {"celsius": 9}])


def record_queues() -> None:
    """Leave a dead letter, and waiting notifications in each kind of queue that the release has."""
    here = Path.cwd()
    queues: dict[str, dict[str, Any]] = {
        "plain": {"include": ["metadata", "expr"], "attempts_max": 2},
        "digest": {"owners": ["ann"], "digest_s": 60},
    }
    if "key" in inspect.signature(Client.queue_put).parameters:
        queues["keyed"] = {"key": "id", "key_ttl_s": TEN_YEARS_S}
        queues["keyed-digest"] = {"key": "id", "key_ttl_s": TEN_YEARS_S, "digest_s": 60}
    with WebhookServer() as target, start(here / "queues") as cluster:
        target.respond = lambda request: 410  # suspends the queue, so that a test posts nothing to this port
        with cluster.client(tenant=TENANT, timeout_s=WAIT_S_MAX) as client:
            client.apply("offers", RULES)
            for name, settings in queues.items():
                client.queue_put(name, **settings)
            webhook = {"url": target.url, "body": "event", "headers": {"X-Key": "recorded"}}
            secret = client.queue_put("hook", webhook=webhook)["secret"]
            client.publish(EVENTS)
            for _ in range(2):
                client.queue_nack("plain", client.queue_receive("plain", max=1, wait_s=60))
            deadline_s = time.monotonic() + WAIT_S_MAX
            while not client.queue_get("hook")["suspended"] and time.monotonic() < deadline_s:
                time.sleep(0.1)
            described = {one["name"]: one for one in client.queue_list()}
        if "notify_cleared" in inspect.signature(Client.queue_put).parameters:
            _raise_alarm(cluster)
        with cluster.client(timeout_s=WAIT_S_MAX) as owner:
            owner.backup(here / "queues.backup", full=False)
    Path("queues.json").write_text(json.dumps({"queues": described, "secret": secret}))


def stream_command(folder: Path, has_rules: bool) -> list[str]:
    """Return the command that matches the new files of a stream."""
    source = ["--rules", folder / "rules.ndjson"] if has_rules else ["--layout", folder / "layout"]
    places = ["--output", folder / "output", "--checkpoint", folder / "checkpoint"]
    arguments = [folder / "events", "--format", "json", *source, *places, "--once", "--cores", 1]
    return ["pipeline", "stream", *map(str, arguments)]


def record_stream() -> None:
    """Leave a stream whose last micro-batch Spark has not committed, so that it is replayed."""
    from pubsub_cluster import pipeline

    folder = Path.cwd() / "stream"
    (folder / "events").mkdir(parents=True)
    (folder / "events" / "first.ndjson").write_text('{"event_id": 1, "price": 1}\n')
    (folder / "rules.ndjson").write_text(json.dumps(RULES[0]))
    has_rules = hasattr(pipeline, "RuleFiles")
    if not has_rules:
        build = ["pipeline", "build", str(folder / "rules.ndjson"), "--output", str(folder / "layout")]
        cli.main([*build, "--cores", "1"], standalone_mode=False)
    cli.main(stream_command(folder, has_rules), standalone_mode=False)
    (folder / "checkpoint" / "commits" / "0").unlink()
    Path("stream.json").write_text(json.dumps({"folder": str(folder), "has_rules": has_rules}))
