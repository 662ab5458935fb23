"""A cluster with a past: tenants, edits, tuner decisions, digests, dead letters, a webhook and a backup.

Import the fixture `history`, and mark the test `cluster`. Each test gets a cluster of its own.
"""

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from pubsub_cluster import Client, Cluster
from tests.support.clusters import next_generation, wait_until
from tests.support.webhook_server import WebhookServer

MARKUP = "[bold]<i>x"  # must be shown as it is, by a terminal and by a browser
ODD = f"{MARKUP}\x1b[31m"  # and a terminal must not get this escape


class History(NamedTuple):
    cluster: Cluster
    client: Client  # the cluster's owner, in the default tenant
    backup: Path  # written before the subscription "late" was added


def has(value: Any, part: Any) -> bool:
    """Return whether JSON has at least these members and items. A function tests the value in its place."""
    if isinstance(part, dict):
        return isinstance(value, dict) and all(
            name in value and has(value[name], part[name]) for name in part
        )
    if part and isinstance(part, list):
        return isinstance(value, list) and all(any(has(item, one) for item in value) for one in part)
    return bool(part(value)) if callable(part) else value == part


def tune(client: Client) -> None:
    """Add 950 rules of three kinds. For two, all tables are chosen anew; the third gets a table added."""
    rng = random.Random(1)
    events = [{f"{letter}{n}": rng.randrange(5) for letter in "abc" for n in range(4)} for _ in range(500)]

    def is_sampled() -> bool:
        client.publish(events, answer="none")
        return client.tune_show()["sampled_events"] >= len(events)

    wait_until(is_sampled, "the tuner has a sample")
    for letter, count in (("a", 50), ("b", 460), ("c", 440)):
        rules = [" AND ".join(f"{letter}{n} = {rng.randrange(5)}" for n in range(4)) for _ in range(count)]
        client.subscribe_many({"id": f"{letter}-{n}", "expr": rule} for n, rule in enumerate(rules))
        wait_until(lambda: not client.status()["tuner"]["building"], "the tuner rests")
        next_generation(client)


def subscribe(client: Client) -> None:
    client.subscribe("price > 1", id="high", owner="ann", metadata={"note": ODD})
    client.update("high", "price > 100")
    client.subscribe(f'price > 100 AND note = "{ODD}"', id=f"odd{ODD}", owner=f"bob{ODD}")
    client.subscribe("price > 0", id="paused", owner="ann", enabled=False)
    client.subscribe("price > 0", id="removed", owner="ann")
    client.unsubscribe("removed")
    client.subscribe("heat > 90", id="hot", owner="eve")
    client.apply("shop", [{"id": "cheap", "expr": "price < 5", "owner": "cy"}])


def deliver(client: Client, server: WebhookServer) -> None:
    """Ann and Bob get three notifications each. In "mail" their first ones are dead letters."""
    owners = ["ann", f"bob{ODD}"]
    client.queue_put("mail", owners=owners, attempts_max=1, include=["metadata", "expr"])
    client.queue_put("daily", owners=owners, digest_s=86_400)
    client.queue_put("alarms", owners="eve", key="room", notify_cleared=True)
    client.queue_put("hook", owners="ann", webhook={"url": server.url, "dead_letter_statuses": [422]})
    server.respond = lambda request: 422 if request.json["event"]["price"] == 102 else 200
    client.listen(owners[1], durable="phone").close()
    client.publish([{"price": price, "note": ODD, ODD: 1} for price in (101, 102, 103)])
    client.publish([{"heat": 95, "room": f"attic{ODD}"}])
    for _ in owners:
        client.queue_nack("mail", client.queue_receive("mail", max=1, wait_s=60), error=f"mailbox full{ODD}")
    server.take(3)
    wait_until(lambda: client.queue_get("hook")["backlog"] == 0, "the webhook has had everything")


@pytest.fixture
def history(tmp_data_dir: Path) -> Iterator[History]:
    with (
        WebhookServer() as server,
        Cluster(http="127.0.0.1:0", pin=False, webhook_allow=["127.0.0.1"], durability="normal") as cluster,
        cluster.client() as client,
        cluster.client(tenant="acme") as acme,
    ):
        client.account_add("shop", tenant="acme", roles=["publisher", "subscriber"])
        client.quota("acme", subscriptions=10)
        acme.subscribe("price > 7", id="high", owner="zoe")
        acme.queue_put("orders")
        acme.publish([{"price": 8}])
        subscribe(client)
        tune(client)
        deliver(client, server)
        client.backup(tmp_data_dir / "backup.packed", full=False)
        client.subscribe("delay > 60", id="late", owner="ann")
        wait_until(lambda: client.stats("owner", ["eve"])[0]["matches"] == 1, "the matches are counted")
        yield History(cluster, client, tmp_data_dir / "backup.packed")
