"""Queues with a key or a cooldown in a simulated cluster."""

import datetime
import json
import math
import re
import shutil
from zoneinfo import ZoneInfo

import pyarrow
import pytest

from pubsub_cluster import Attribute, Schema, attr
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.client.queue_items import QueueItem, QueueItems
from pubsub_cluster.gateway.webhooks.batching import lanes_of
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import wait_until
from tests.support.queue_items import ROOT, drain


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(tenant="shop") as client:
        yield client


def test_digests_outlast_a_new_schema_and_keyed_queues_outlast_a_damaged_log(tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    rules = [{"id": f"u{n}", "owner": f"u{n}", "expr": "price < 900"} for n in range(20)]
    with SimulatedCluster(old, has_tuner=False) as cluster, cluster.client(tenant="shop") as client:
        client.unsubscribe(client.subscribe("price < 1").id)  # so that the others get new handles
        client.subscribe_many(rules)
        for name in "early", "late":
            client.queue_put(name, key="id", digest_s=1e-3)
        client.publish({"id": 7, "price": 850})
    new.mkdir(0o700)
    shutil.copy(old / "outbox.sqlite", new)
    schema = Schema((Attribute("price", "float"),))
    with SimulatedCluster(new, schema=schema, snapshot_after=10) as cluster:
        cluster.clock.step_wall(60)  # every simulation begins at the same time
        with cluster.client(tenant="shop") as client:
            assert len(drain(client, "early", wait_s=5)) == 20, (
                "it is due before the subscriptions are loaded"
            )
            client.subscribe("room = 'greenhouse'", id="damaged")
            client.subscribe_many(rules)
            client.queue_put("rooms", key="room")
            client.publish({"id": 8, "price": 850, "room": "hall"})
            client.unsubscribe("u0")
        with cluster.client() as owner:
            wait_until(lambda: owner.status()["durable"]["snapshot_version"], "a snapshot")
    log = new / "catalogue.sqlite"
    log.write_bytes(log.read_bytes().replace(b"greenhouse", b"freenhouse"))
    with SimulatedCluster(new, has_tuner=False) as cluster, cluster.client(tenant="shop") as client:
        cluster.clock.step_wall(120)
        assert sorted(one.event["id"] for one in drain(client, "late", wait_s=5)) == [7] * 20 + [8] * 19
        drain(client, "rooms")
        for _ in range(2):
            client.publish([{"room": "greenhouse"}, {"room": "hall", "price": 850}])
        assert [one.ids for one in drain(client, "rooms")] == [("damaged",)], "intact rules repeat nothing"


def test_a_digest_is_current(client):
    client.queue_put("daily", key="listing.id", digest_s=3_600)
    for owner in ("ann", "bob", "eva"):
        client.subscribe("price < 900 AND NOT sold = true", id=owner, owner=owner)
    changes = [("edited", 850), ("dropped", 1200), ("edited", 840), ("dropped", 880), ("typo", 90)]
    for id, price in [*changes, ("typo", 9000), ("sold", 700)]:
        client.publish({"listing": {"id": id}, "price": price})
    client.publish(json.dumps({"listing": {"id": "sold"}, "price": 700, "sold": True}))
    client.unsubscribe_owner("eva")
    client.update("bob", "price < 860")
    client.update("ann", metadata={"name": "bikes"})
    client.queue_put("daily", key="listing.id", digest_s=0.01)
    told = [(one.owner, one.event["price"]) for one in drain(client, "daily", wait_s=0.5)]
    assert sorted(told) == [("ann", 840), ("ann", 880), ("bob", 840)]
    client.publish({"listing": {"id": "edited"}, "price": 870})
    assert not drain(client, "daily", wait_s=0.2)
    assert client.queue_get("daily")["withdrawn"] == 3 * 3 + 3


@pytest.mark.parametrize("as_table", [False, True])
@pytest.mark.parametrize("value", [5, math.inf, datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)], ids=str)
def test_editing_metadata_takes_nothing_out_of_a_digest(client, value, as_table):
    client.queue_put("q", key="v", digest_s=1e-3)
    client.subscribe(attr("v") >= value, id="a")
    for _ in range(2):
        client.publish(pyarrow.table({"v": [value]}) if as_table else [{"v": value}])
    client.update("a", metadata={"name": "new"})
    assert len(drain(client, "q", wait_s=0.2)) == 1


@pytest.mark.parametrize(
    "key",
    [
        datetime.date(2026, 1, 2),
        *(datetime.datetime(2026, 1, 2, 3, 4, 5, 600, zone) for zone in (None, datetime.UTC)),
    ],
    ids=str,
)
def test_a_time_is_the_same_key_in_a_dictionary_and_in_a_table(client, key):
    client.queue_put("q", key="k")
    client.subscribe("v > 0")
    for more in ({}, {"nested": [[{"a": 1}]]}):  # a nested table travels as rows
        client.publish({"k": key, "v": 1})
        client.publish(pyarrow.table({"k": [key], "v": [0], **more}))
    client.publish([{"k": key, "v": 1}] * 2)
    assert len(drain(client, "q")) == 3


def test_a_key_that_an_edit_left_out_is_reported_after_the_edit_is_undone(client):
    client.queue_put("q", key="k", digest_s=1e-3)
    client.subscribe("p < 900", id="a")
    client.publish([{"k": 1, "p": 500}, {"k": 2, "p": 50}])
    client.update("a", "p < 100")
    assert [one.event["k"] for one in drain(client, "q", wait_s=0.2)] == [2]
    client.update("a", "p < 900")
    client.publish({"k": 1, "p": 500})
    assert [one.event["k"] for one in drain(client, "q", wait_s=0.2)] == [1]


def test_another_key_starts_afresh_and_tenants_are_apart(client, cluster):
    with cluster.client(tenant="other") as other:
        for one in (client, other):
            one.subscribe("v > 0")
            one.queue_put("q", key="k")
            one.publish([{"k": 1, "v": 1}, {"v": 1}, {"k": 1, "v": 1}, {"k": 1, "v": b"bytes"}], strict=False)
        other.publish({"k": 1, "v": 0})
    client.dry_run([{"k": 1, "v": 0}])
    client.publish({"k": 1, "v": 1})
    figures = client.queue_get("q")
    assert [figures[name] for name in ("backlog", "suppressed", "without_key", "remembered")] == [2, 2, 1, 1]
    client.queue_put("q", key="j")
    client.publish({"k": 1, "v": 0})
    client.queue_put("q", key="k")
    client.publish({"k": 1, "v": 1})
    assert client.queue_get("q")["backlog"] == client.status()["delivery_queues"]["suppressed"] + 1 == 3


def test_unsubscribing_can_discard_the_backlog_and_the_state(client):
    client.queue_put("plain")
    client.queue_put("keyed", key="k")
    for owner in ("ann", "eva"):
        client.subscribe("k > 0", owner=owner)
    client.publish([{"k": 1}, {"k": 2}])
    assert client.unsubscribe_owner("eva", discard=True) == 1
    wait_until(lambda: client.queue_get("keyed")["remembered"] == 2, "eva's alerts are forgotten")
    client.publish({"k": 1})
    assert [[one.owner for one in drain(client, name)] for name in ("plain", "keyed")] == [
        ["ann"] * 3,
        ["ann"] * 2,
    ]


def test_a_digest_comes_at_its_local_time(client, cluster):
    def local_time(ahead_s):
        return datetime.datetime.fromtimestamp(cluster.clock.wall_s + ahead_s, ZoneInfo("Asia/Kathmandu"))

    client.subscribe("k > 0")
    client.queue_put("q", digest_at=f"{local_time(-300):%H:%M}", time_zone="Asia/Kathmandu")
    client.publish([{"k": 1}, {"k": 2}])
    assert not client.queue_receive("q", wait_s=0.2)
    client.queue_put("q", digest_at=f"{local_time(3):%H:%M:%S}", time_zone="Asia/Kathmandu")
    assert not client.queue_receive("q", wait_s=1)
    assert len(client.queue_receive("q", max=1, wait_s=3)) == 2


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"digest_at": "8 am"}, "not a time of day"),
        ({"digest_at": "08:00", "digest_s": 5}, "both"),
        ({"digest_at": "08:00", "time_zone": "Europe"}, "unknown time zone"),
        ({"digest_at": "08:00", "time_zone": "../x"}, "unknown time zone"),
        ({"time_zone": "Europe/Berlin"}, "without `digest_at`"),
        ({"key": ""}, "key"),
        ({"key": []}, "key"),
        ({"key": "k", "repeat": True}, "needs a cooldown"),
        ({"notify_cleared": True}, "needs a `key`"),
        (
            {"key": "k", "notify_cleared": True, "webhook": {"url": "http://127.0.0.1/", "body": "event"}},
            "state",
        ),
        ({"cooldown_s": float("inf")}, "finite"),
    ],
)
def test_invalid_settings_are_refused(client, settings, text):
    with pytest.raises(CallerError, match=text):
        client.queue_put("q", **settings)


def test_a_large_digest_is_posted_in_parts():
    fields = dict.fromkeys(QueueItem.__struct_fields__) | {"owner": "ann"}
    items = QueueItems(QueueItem(**fields | {"sequence": at}) for at in range(5))
    [lane] = lanes_of(items, 1, 2, 13)
    assert [[one.sequence for one in part] for part in lane] == [[0, 1], [2, 3], [4]]


@pytest.mark.parametrize("name", ["cold_rooms", "price_alerts"])
def test_the_examples_are_short(name):
    assert len((ROOT / f"examples/{name}.py").read_text().splitlines()) < 80


def test_the_guide_prints_what_it_says(capsys, monkeypatch):
    code = "".join(
        re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/alerts.md").read_text(), re.DOTALL)
    )
    code = code.replace("client = Client()\n", "")
    # An opening program with a cluster of its own must not rebind the later examples' client.
    if opening := re.match(r"(?s).*?\nwith Cluster\(\).*?\n(?=\S)", code):
        monkeypatch.setattr("pubsub_cluster.Cluster", lambda: SimulatedCluster(has_tuner=False))
        exec(opening[0], {})
        code = code[opening.end() :]
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        exec(code, {"client": client})
    assert capsys.readouterr().out == "[101, 103]\nbob [19.5]\neva [17, 15]\n[12]\nmatched 9\ncleared 5\n"
