"""Events gain `previous` from the values that a queue watches."""

import asyncio
import contextlib
import json
import random
import sqlite3
import urllib.request
from datetime import UTC, datetime

import numpy as np
import pytest

from pubsub_cluster import (
    AsyncClient,
    Attribute,
    BusyError,
    CallerError,
    Cluster,
    ForbiddenError,
    Schema,
    StoreError,
)
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.queues.deduplication import newest, planning, watched
from pubsub_cluster.coordinator.queues.routing import intake
from pubsub_cluster.coordinator.queues.store.outbox_format import StoredRecord
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.gateway.console.trial import Trial
from pubsub_cluster.language.cells import NUMBER, TEXT, Further
from tests.external.servers import free_ports
from tests.simulation.cluster import SimulatedCluster
from tests.support.commands import run

CUT = "price <= 0.9 * previous.price"
PRICES = [500, 450, 450, 440, 300]
FORMS = {
    "dictionaries": [{"id": 7, "price": price} for price in PRICES],
    "JSON": b"".join(b'{"id": 7, "price": %d }\n' % price for price in PRICES),
    "dense columns": {"id": np.full(5, 7), "price": np.array(PRICES)},
    "text columns": {"id": np.full(5, "7"), "price": np.array(PRICES).astype(str)},
    "cells": {
        "id": np.full(5, 7),
        "price": np.array(PRICES),
        Further("price", TEXT): np.array(PRICES).astype(str),
    },
    "text cells": {
        "id": np.full(5, 7),
        "price": np.array(PRICES).astype(str),
        Further("price", NUMBER): np.array(PRICES),
    },
}


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


def prepared(cluster, tenant="default", **settings):
    client = cluster.client(tenant=tenant)
    client.queue_put("cuts", key="id", watch="price", **settings)
    client.subscribe(CUT, id="cut", owner="ann", queue="cuts")
    return client


def received(client, name="cuts"):
    found = []
    while items := client.queue_receive(name):
        client.queue_ack(name, items)
        found += [one.event for one in items]
    return found


def cuts(client, name="cuts"):
    return [(float(one["previous"]["price"]), float(one["price"])) for one in received(client, name)]


def offer(client, *prices, **fields):
    return client.publish([{"id": 7, "price": price} | fields for price in prices], ids=True)


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_each_cut_is_reported_once_in_every_form_of_batch(cluster, form, is_large):
    if is_large:
        cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
        cluster.patch.setattr(intake, "AT_ONCE_MATCHES_MAX", 0)
        cluster.patch.setattr(watched, "STEP_EVENTS", 2)
    client = prepared(cluster)
    matches = client.publish(FORMS[form], ids=True)
    assert [matches.ids_of(at) for at in range(5)] == [[], ["cut"], ["cut"], [], ["cut"]]
    offer(client, 270)
    assert cuts(client) == [(500, 450), (440, 300), (300, 270)]


def test_events_that_are_sent_together_are_compared_in_order_and_within_their_tenant(cluster):
    clients = {tenant: prepared(cluster, tenant) for tenant in ("default", "acme")}
    (plain := cluster.client(tenant="plain")).subscribe("previous.price > 0", id="any")
    pending, cluster.workers.is_paused = [], True
    for price in 1_000, 900, 950, 800:
        for scale, client in enumerate((*clients.values(), plain), 1):
            pending.append(client.publish_soon([{"id": 7, "price": scale * price}]))
    cluster.advance(0.1)
    cluster.disk.on_outbox_commit, cluster.workers.is_paused = (written := []).extend, False
    assert [one.result().match_count for one in pending] == [0, 0, 0, 1, 1, 0, 0, 0, 0, 1, 1, 0]
    assert cuts(clients["default"]) == [(1_000, 900), (950, 800)]
    assert cuts(clients["acme"]) == [(2_000, 1_800), (1_900, 1_600)]
    assert sum(isinstance(job, StoredRecord) for job in written) < 8


def test_values_survive_a_crash_and_a_resent_batch_changes_nothing(cluster):
    client = prepared(cluster)
    client.queue_put("all")
    client.subscribe("EXISTS previous.price", id="changed", queue="all")
    client.publish(FORMS["dictionaries"], batch_id="first")
    offer(client, 600)
    cluster.crash()
    cluster.start()
    client.publish(FORMS["dictionaries"], batch_id="first")
    offer(client, 540)
    assert cuts(client) == [(500, 450), (440, 300), (600, 540)]
    assert cuts(client, "all") == [(500, 450), (500, 450), (450, 440), (440, 300), (300, 600), (600, 540)]


@pytest.mark.parametrize("seed", range(4))
def test_previous_is_right_while_the_journal_moves_across_crashes_and_failed_writes(cluster, seed):
    cluster.patch.setattr(newest, "JOURNAL_ENTRIES", 100)
    cluster.patch.setattr(newest, "STEP_ENTRIES", 7)
    chance, client, known, expected = random.Random(seed), cluster.client(), {}, []
    client.queue_put(
        "watching", key="id", watch="price", order_by="v" if seed % 2 else None, owners=["nobody"]
    )
    client.queue_put("all")
    client.subscribe("TRUE")
    for version in range(80):
        prices = [1, 2.5, "x" * 300, None]
        events = [
            {"id": chance.randrange(30), "price": chance.choice(prices), "v": version} for _ in range(9)
        ]
        cluster.disk.failure_rate = 0.2
        while True:
            with contextlib.suppress(StoreError):
                client.publish(events, batch_id=str(version))
                break
            cluster.advance(1)
        cluster.disk.failure_rate = 0
        for event in events:
            value, before = known.get(event["id"], (None, None))
            if event["price"] not in (None, value):
                value, before = known[event["id"]] = event["price"], value
            expected.append(before)
        if chance.random() < 0.1:
            cluster.crash()
            cluster.start()
    assert [one.get("previous", {}).get("price") for one in received(client, "all")] == expected


@pytest.mark.parametrize("as_columns", [False, True])
def test_nan_is_neither_a_value_nor_a_key(cluster, as_columns):
    ids, prices = [7.0, 7.0, 7.0, np.nan, np.nan], [100.0, np.nan, 50.0, 100.0, 50.0]
    rows = [{"id": id, "price": price} for id, price in zip(ids, prices, strict=True)]
    (client := prepared(cluster)).publish(
        {"id": np.array(ids), "price": np.array(prices)} if as_columns else rows
    )
    assert cuts(client) == [(100, 50)]


def test_another_spelling_of_a_cell_is_no_change(cluster):
    offer(client := prepared(cluster), 30, 19.9)
    cells = {"id": np.array([7]), "price": np.array([19.9]), Further("price", TEXT): np.array(["19.90"])}
    assert client.publish(cells).match_count == 1
    assert cuts(client) == [(30, 19.9)]


def test_values_are_forgotten_once_no_queue_watches_them(cluster):
    offer(client := prepared(cluster), 1_000)
    client.queue_put("other", key="id", watch=["stock", "price"])
    client.queue_put("cuts", watch=None)
    client.queue_put("cuts", watch="price")
    offer(client, 500)
    client.queue_delete("other")
    client.queue_put("cuts", watch=None)
    offer(client, 50)
    client.queue_put("cuts", watch="price")
    offer(client, 55, 40)
    assert cuts(client) == [(1_000, 500), (55, 40)]


def test_a_queue_that_a_backup_restores_watches_its_values(cluster, tmp_path):
    (client := prepared(cluster)).backup(tmp_path / "backup", full=False)
    client.unsubscribe("cut")
    client.queue_delete("cuts")
    client.restore(tmp_path / "backup")
    offer(client, 500, 400)
    assert cuts(client) == [(500, 400)]


def test_values_come_back_from_a_full_backup(tmp_path):
    with SimulatedCluster(has_tuner=False) as cluster:
        offer(client := prepared(cluster), 500)
        client.backup(tmp_path / "backup", full=True)
        offer(client, 300)
    with SimulatedCluster(tmp_path / "backup", has_tuner=False) as cluster:
        (client := cluster.client()).queue_resume_all()
        offer(client, 450)
        assert cuts(client) == [(500, 450)]


@pytest.mark.parametrize("table", ["newest_journal", "newest"])
def test_a_damaged_value_is_forgotten_and_never_misread(cluster, table):
    if table == "newest":
        cluster.patch.setattr(newest, "JOURNAL_ENTRIES", 1)
    offer(client := prepared(cluster), "500")
    cluster.advance(1)
    cluster.stop()
    with contextlib.closing(sqlite3.connect(cluster.data_dir / OUTBOX_FILE)) as connection, connection:
        [(row, value)] = connection.execute(f"SELECT rowid, value FROM {table} WHERE instr(value, x'353030')")
        connection.execute(
            f"UPDATE {table} SET value = ? WHERE rowid = ?", (value.replace(b"500", b"900"), row)
        )
    cluster.start()
    offer(client, 450, 400)
    assert cuts(client) == [(450, 400)]


def test_a_batch_that_a_full_queue_refuses_changes_no_value(cluster):
    client = prepared(cluster, backlog_max=1, on_full="refuse")
    offer(client, 500, 400)
    with pytest.raises(BusyError):
        offer(cluster.client(timeout_s=1), 300)
    assert cuts(client) == [(500, 400)]
    offer(client, 350)
    assert cuts(client) == [(400, 350)]


def test_a_failed_write_changes_no_value(cluster):
    offer(client := prepared(cluster), 500)
    cluster.disk.is_full = True
    with pytest.raises(StoreError):
        offer(cluster.client(timeout_s=1), 400)
    cluster.disk.is_full = False
    cluster.advance(5)
    offer(client, 440)
    assert cuts(client) == [(500, 440)]


def test_a_batch_counts_in_the_order_of_its_versions_and_a_late_event_gains_nothing(cluster):
    client = prepared(cluster, order_by="v")
    client.publish([{"id": 7, "price": 400, "v": 3}, {"id": 7, "price": 500, "v": 2}])
    assert offer(client, 100, v=1).ids_of(0) == []
    offer(client, 360, v=4)
    assert cuts(client) == [(500, 400), (400, 360)]


@pytest.mark.parametrize(
    "event",
    [
        {"id": 7, "price": 400, "previous": {"price": 401}},
        {"id": 7, "price": 400, "previous.price": 401},
        b'{"id": 7, "price": 400, "previous": {"price": 401}}',
        b'{"id": 7, "price": 400, "\\u0070revious": {"price": 401}}',
    ],
)
def test_an_own_previous_wins(cluster, event):
    offer(client := prepared(cluster), 500)
    client.subscribe("previous.price = 401 AND NOT previous.price = 500", id="own")
    assert client.explain("own", event) and client.publish(event, ids=True).ids_of(0) == ["own"]


def test_any_single_value_is_kept_and_an_event_without_one_keeps_the_last(cluster):
    client = cluster.client()
    client.queue_put("all")
    client.queue_put("states", key="id", watch="item.state", owners=["nobody"])
    client.subscribe("TRUE")
    states = ["é" * 500, 2**70, True, datetime(2040, 1, 2, tzinfo=UTC), None, [1, 2], -0.5]
    for state in states:
        client.publish([{"id": 7, "item": {"state": state}}])
    before = [one.get("previous", {}).get("item.state") for one in received(client, "all")]
    assert before == [None, "é" * 500, 2**70, True, True, True, "2040-01-02T00:00:00Z"]


@pytest.mark.parametrize("is_json", [False, True])
def test_a_refused_event_keeps_its_error_and_changes_no_value(is_json):
    with SimulatedCluster(has_tuner=False, schema=Schema((Attribute("stock", "integer"),))) as cluster:
        client = prepared(cluster)
        events = [{"id": 7, "price": 500}, {"id": 7, "price": 100, "stock": "none"}, {"id": 7, "price": 450}]
        batch = "\n".join(map(str, events)).replace("'", '"') if is_json else events
        matches = client.publish(batch, strict=False)
        assert list(matches.refused) == [1] and "stock" in matches.refused[1].condition
        assert cuts(client) == [(500, 450)]


def test_a_closed_schema_gets_only_the_previous_values_that_it_declares():
    names = "id", "price", "stock", "previous.price"
    schema = Schema(tuple(Attribute(name, "integer") for name in names), closed=True)
    with SimulatedCluster(has_tuner=False, schema=schema) as cluster:
        (client := prepared(cluster)).queue_put("cuts", watch=["price", "stock"])
        client.publish([{"id": 7, "price": 500, "stock": 1}, {"id": 7, "price": 400, "stock": 2}])
        assert [one["previous"] for one in received(client)] == [{"price": 500}]


def test_nothing_is_refused_for_growing_beyond_a_limit():
    limits = Limits(values_per_event_max=3, batch_size_bytes_max=4_096)
    with SimulatedCluster(has_tuner=False, limits=limits) as cluster:
        client = prepared(cluster)
        client.subscribe("full = TRUE", id="full")
        client.publish({"id": np.arange(250), "price": np.full(250, 500)})
        assert client.publish({"id": np.arange(250), "price": np.full(250, 400)}).match_count == 250
        assert client.explain("full", {"id": 7, "price": 300, "full": True})
        assert offer(client, 300, full=True).ids_of(0) == ["full"]


def test_explain_and_a_dry_run_see_previous_and_change_nothing(cluster):
    offer(client := prepared(cluster), 500)
    for event in {"id": 7, "price": 450}, b'{"id": 7, "price": 400}\n':
        explained = client.explain("cut", event)
        assert explained and "500" in str(explained) and explained.queues["cuts"].outcome == "new"
        assert client.dry_run(event).ids_of(0) == ["cut"]
    assert not client.explain("cut", {"id": 7, "price": 460})
    offer(client, 440)
    assert cuts(client) == [(500, 440)]


def test_listeners_and_counters_get_each_match_once(cluster):
    client = prepared(cluster)
    client.subscribe("price > 0", id="any", owner="bob")
    with client.listen("ann", timeout_s=5) as listener:
        offer(client, 500, 400)
        assert next(iter(listener)).event == {"id": 7, "price": 400, "previous": {"price": 500}}
    offer(client, 400, id=8)
    counters = client.status()["counters"]
    assert (counters["events_matched"], counters["matches"]) == (3, 4)


def test_an_attribute_is_watched_under_one_key_and_order(cluster):
    client = prepared(cluster)
    client.queue_put("same", key="id", watch=["stock", "price"])
    client.queue_put("other", key="shop", watch="rating")
    for name, settings in ("new", {"key": "shop", "watch": "price"}), ("same", {"order_by": "v"}):
        with pytest.raises(CallerError, match="`cuts` watches `price` under another"):
            client.queue_put(name, **settings)
    cluster.client(tenant="acme").queue_put("new", key="shop", watch="price")


@pytest.fixture(scope="module")
def real():
    with Cluster(shards=2, http=f"127.0.0.1:{free_ports(1)[0]}") as started:
        yield started


@pytest.mark.cluster
def test_the_largest_batch_gains_previous_on_two_shards(real):
    keys, text = np.arange(60_000), np.full(60_000, "x" * 40)
    with real.client(tenant="large", timeout_s=120) as client:
        client.queue_put("cuts", key="id", watch="price")
        client.subscribe(f"{CUT} AND id < 1000", owner="ann")
        for price, match_count in (500, 0), (450, 1_000):
            batch = {"id": keys, "price": np.full(len(keys), price), "text": text}
            assert client.publish(batch).match_count == match_count
        assert cuts(client) == [(500, 450)] * 1_000


@pytest.mark.cluster
def test_every_entrance_explains_with_previous(real):
    event = {"id": 7, "price": 450}
    with prepared(real) as client:
        offer(client, 500)
        token = client.account_add("ann", roles=["subscriber"], owner="ann")["token"]
    done = run("explain", "cut", "--data", str(real.data_dir), "--event", json.dumps(event), "--json")
    assert json.loads(done.stdout)["holds"]
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    url = f"{real.started['http']['url'].rstrip('/')}/v1/explain"
    for rule in {"id": "cut"}, {"expr": CUT}:
        request = urllib.request.Request(url, json.dumps(rule | {"event": event}).encode(), headers)
        with urllib.request.urlopen(request, timeout=60) as response:
            assert json.load(response)["holds"]

    async def tried():
        async with AsyncClient(real.data_dir, timeout_s=60) as other:
            trial = await Trial.of(other, json.dumps(event))
            return (await trial.matches(0))["count"], (await trial.nearest("", "ann", 0))["match_count"]

    assert asyncio.run(tried()) == (1, 1)
    with real.client(token=token) as ann, pytest.raises(ForbiddenError, match="cannot choose `watch`"):
        ann.queue_put("own", key="id", watch="price")
