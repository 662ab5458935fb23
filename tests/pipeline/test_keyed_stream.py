"""A stream with a key reports what a cluster's keyed queue does."""

import json
import os
import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster.pipeline.keyed import pieces, state
from pubsub_cluster.pipeline.streaming.order import Order
from tests.pipeline.keyed_site import KEYED, Site

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Attribute, Cluster, Schema
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning
from pubsub_cluster.pipeline import RunningCluster, arriving_files, match, match_stream
from pubsub_cluster.pipeline.building.job import build
from pubsub_cluster.pipeline.keyed import records
from pubsub_cluster.pipeline.layers import layers_of
from pubsub_cluster.pipeline.matching.job import needs_of
from pubsub_cluster.pipeline.rules import layer_store, open_rules
from pubsub_cluster.pipeline.rules.following import FollowedSource
from pubsub_cluster.pipeline.stream import QueryFailed
from pubsub_cluster.pipeline.streaming import scale_out
from pubsub_cluster.pipeline.streaming.records import read_batch
from pubsub_cluster.protocol.queues import read_settings
from tests.pipeline.alarm_history import QUEUE, History, told_in
from tests.pipeline.keyed_tasks import Tasks
from tests.support.scale import scaled

WARM = {"id": "warm", "owner": "duty", "expr": "celsius > 8", "clear_when": "celsius < 6"}
FURTHER = {
    4: {"order_by": "clock", "event_time": True, "hold_s": 4},
    5: {"order_by": "clock", "event_time": True, "cooldown_s": 9, "order_ttl_s": 15},
    6: {"notify_once": True, "repeat": False},
    7: {"order_by": "clock", "event_time": True, "hold_s": 2, "notify_cleared": False, "order_ttl_s": 15},
}
DAY_US = 86_400 * 10**6


@pytest.fixture
def cluster():
    """One for each test, because its clock never goes back."""
    with Cluster(shards=1, replicas=1, pin=False, injected_clock=True) as running:
        yield running


@pytest.mark.parametrize("seed", range(scaled(8, at_least=8)))
def test_tasks_equal_a_keyed_queue(spark, cluster, tmp_path, monkeypatch, seed):
    rng, at_us = random.Random(seed), (20_000 + seed) * DAY_US
    monkeypatch.setattr(layer_store, "OPEN_ROWS_MAX", 3)
    monkeypatch.setattr(records, "BUCKET_BITS", 2)
    monkeypatch.setattr(pieces, "PIECE_SIZE_BYTES", rng.choice([100, 400]))
    settings = {"key": "room", "order_by": "time" if seed % 2 else None, "notify_cleared": seed % 4 != 2}
    settings |= {"cooldown_s": 25 * (seed % 3), "repeat": seed % 3 == 1, "key_ttl_s": 45}
    settings |= FURTHER.get(seed % 8, {})
    if settings["cooldown_s"] and not settings.get("event_time"):
        settings["notify_cleared"] = False  # the queue would use a timer
    address, tasks = RunningCluster(cluster.data_dir, tenant=f"t{seed}"), Tasks(spark, **settings)
    follower = FollowedSource(address, waits_for_merges=True)
    with address.client() as client:
        history = History(client, rng, **settings)
        for batch_id in range(16):
            history.edit(rng.choice([0, 0, 1, 4]))
            at_us += rng.choice([10, 10, 30]) * 10**6
            events = history.publish(history.readings(rng.randrange(1, 25)), at=at_us)
            tasks.run(follower.begin(spark, tmp_path, batch_id, at_us)[1], events, at_us)
            assert told_in(tasks.rows) == history.told
    follower.close()
    assert len(history.told) > 20


def readings(*values, first=0, room=1):
    return [{"event_id": n, "room": room, "celsius": one} for n, one in enumerate(values, first)]


def test_a_gap_or_a_quiet_month_ends_no_alarm_and_a_key_may_change_its_type(spark):
    tasks = Tasks(spark, key="room", notify_cleared=True)
    rules = layers_of(open_rules([{"id": "warm", "owner": "duty", "expr": "celsius > 8"}], spark))
    tasks.run(rules, readings(9, None, 10, None), DAY_US)
    tasks.run(rules, readings(None, 4, first=4, room="1"), 40 * DAY_US)
    assert [(int(row["event_id"]), row["state"]) for row in tasks.rows] == [(0, "matched"), (5, "cleared")]


def test_a_gap_is_judged_by_the_rule_as_written(spark):
    tasks = Tasks(spark, key="room", notify_cleared=True)
    texts = {
        "plain": "room = 1 AND celsius = 9",
        "grouped": "room = 1 AND (celsius > 8 OR humidity > 80)",
        "checked": "celsius * 2 > 16 AND celsius != 85",
    }
    rules = layers_of(
        open_rules([{"id": name, "owner": name, "expr": one} for name, one in texts.items()], spark)
    )
    tasks.run(rules, readings(9, None, 9, None, 4), DAY_US)
    told = sorted((int(row["event_id"]), row["state"]) for row in tasks.rows)
    assert told == [(0, "matched")] * 3 + [(4, "cleared")] * 3


def test_an_open_alarm_keeps_the_newest_value_of_its_key(spark):
    tasks = Tasks(spark, key="room", order_by="event_id", notify_cleared=True)
    rules = layers_of(open_rules([{"id": "warm", "owner": "duty", "expr": "celsius > 8"}], spark))
    tasks.run(rules, readings(9, first=5) + readings(4, first=6, room=2), DAY_US)
    tasks.run(rules, readings(4, first=1) + readings(9, first=2, room=2), 42 * DAY_US)
    assert [(int(row["event_id"]), row["state"]) for row in tasks.rows] == [(5, "matched"), (2, "matched")]


def test_state_is_level_once_keys_expire(spark, monkeypatch):
    monkeypatch.setattr(records, "BUCKET_BITS", 1)
    tasks, rules = (
        Tasks(spark, key="room", order_by="event_id", key_ttl_s=100_000),
        layers_of(open_rules([WARM], spark)),
    )
    for day in range(1, 6):
        tasks.run(rules, [readings(9, room=20 * day + n)[0] for n in range(20)], day * DAY_US)
    assert sum(map(len, tasks.values.values())) == 2 * 2 * 20 * records.RECORD.itemsize


def test_a_key_in_two_partitions_is_sorted_or_reported(spark):
    rules, events = layers_of(open_rules([WARM], spark)), readings(12, first=2) + readings(9, 5)
    assert Tasks(spark, key="room").run(rules, events, DAY_US, [0, 1, 1]) == {"unordered": 3}
    tasks = Tasks(spark, key="room", order_by="event_id", notify_cleared=True)
    assert tasks.run(rules, events, DAY_US, [0, 1, 1]) == {}
    assert [row["state"] for row in tasks.rows] == ["matched", "cleared", "matched"]
    assert tasks.run(rules, readings(5) + readings(5, room=None), DAY_US) == {"late": 1, "without_key": 1}


def test_a_rule_with_another_owner_starts_afresh(spark):
    tasks, moved = Tasks(spark, key="room", notify_cleared=True), WARM | {"owner": "bob"}
    for rule, first, second in [
        (WARM, 9, 9),
        (moved, 9, 5),
        (moved | {"enabled": False}, 5, 5),
        (moved, 5, 5),
    ]:
        events = readings(first) + readings(second, first=1, room=2)
        tasks.run(layers_of(open_rules([rule], spark)), events, DAY_US)
    told = [(row["event_id"], row["state"]) for row in tasks.rows if row["owner"] == "bob"]
    assert told == [(0, "matched"), (0, "cleared")]


@pytest.mark.parametrize("off", [{"enabled": False}, {"valid_until": "2001-01-01"}])
def test_a_recovery_while_a_rule_is_off_does_not_hide_the_next_failure(spark, off):
    tasks, rule = Tasks(spark, key="room", notify_cleared=True), WARM | {"clear_when": None}
    for n, (changes, celsius) in enumerate([({}, 9), (off, 5), ({}, 9)]):
        events = readings(celsius, first=2 * n) + readings(9, first=2 * n + 1, room=2)
        tasks.run(layers_of(open_rules([rule | changes], spark)), events, 20_000 * DAY_US)
    assert sorted(row["event_id"] for row in tasks.rows) == [0, 1, 2, 4]


def arrive(folder, name, events):
    (folder / "in").mkdir(exist_ok=True)
    pq.write_table(pa.Table.from_pylist(events), path := folder / f"in/{name}.parquet")
    os.utime(path, (0, 1e9 + len(os.listdir(path.parent))))


def test_state_survives_a_restart_and_a_replay(spark, tmp_path):
    (tmp_path := tmp_path / "no pattern[1]").mkdir()

    def run():
        events, options = arriving_files(spark, tmp_path / "in", files_max=1)
        options |= {"key": "room", "order_by": "event_id", "notify_cleared": True, "keep": {"celsius": "a.b"}}
        match_stream(
            events, [WARM], tmp_path / "out", tmp_path / "state", once=True, **options
        ).awaitTermination()

    arrive(tmp_path, "a", readings(5, 9)[::-1])
    arrive(tmp_path, "b", readings(10, 7, 5, 12, first=2)[::-1] + readings(3))
    run()
    for name in ("1", ".1.crc"):
        (tmp_path / "state/commits" / name).unlink()
    run()
    *rows, late = pq.read_table(tmp_path / "out").sort_by([("event_id", "ascending")]).to_pylist()
    assert [(row["key"], row["owner"], row["state"], row["a.b"], row["sequence"]) for row in rows] == [
        ("1", "duty", "matched", 9, 1),
        ("1", "duty", "cleared", 5, 2),
        ("1", "duty", "matched", 12, 3),
    ]
    record = read_batch(tmp_path / "state", 1)
    assert (record.events, record.matches, record.late_events) == (5, 2, 1) and "late" in late["reject"]
    assert (
        record.state_bytes
        == sum(one.stat().st_size for one in tmp_path.glob("state/*/alerts-2/1/*/part-*"))
        > 0
    )


def test_a_removal_clears_its_alarms_without_their_events_and_a_respelling_is_no_edit(
    spark, tmp_path, monkeypatch
):
    monkeypatch.setattr(state, "SMALL_SIZE_BYTES", 0)  # so that the alarm's run is not read anyway
    cold = {"id": "cold", "owner": "cook", "expr": "celsius < 0"}
    site = Site(spark, tmp_path, [WARM, cold], **KEYED)
    assert site.told(a=9, b=-1) == ["a", "b"]
    site.rules.write_text(json.dumps(WARM | {"expr": "celsius>8.0"}))
    site.add([{"room": "a", "celsius": 10}])
    site.start(once=True).awaitTermination()
    rows = sorted(site.rows("state", "key", "id", "owner", "event_id"), key=lambda row: row["state"])
    assert [row["state"] for row in rows] == ["cleared", "matched", "matched"]
    assert rows[0] == {"state": "cleared", "key": "b", "id": "cold", "owner": "cook", "event_id": None}


def test_only_named_columns_are_read_and_their_invalid_values_clear_nothing(spark, tmp_path):
    nan, rule = float("nan"), WARM | {"clear_when": "NOT (fan PREFIX 'on')"}
    events = [
        one | {"fan": fan, "row_hash": b"\xff", "wind": nan}
        for one, fan in zip(readings(9, 5, 5, 5), ["on", "on", "x" * (1 << 21), "off"], strict=True)
    ]
    arrive(tmp_path, "a", events)
    frame = spark.readStream.schema(spark.read.parquet(f"{tmp_path}/in").schema).parquet(f"{tmp_path}/in")
    options = {"key": "room", "order_by": "event_id", "notify_cleared": True, "once": True}
    for wrong in {"key": ["room", "stock"]}, {"order_by": "stock"}, {"key": "row_hash"}:
        with pytest.raises(CallerError, match="usable columns: event_id, room, celsius, fan, wind"):
            match_stream(frame, [rule], tmp_path / "out", tmp_path / "state", **options | wrong)
    match_stream(frame, [rule], tmp_path / "out", tmp_path / "state", **options).awaitTermination()
    rows = pq.read_table(tmp_path / "out").sort_by("event_id").to_pylist()
    assert [(row["event_id"], row["state"]) for row in rows] == [(0, "matched"), (3, "cleared"), (None, None)]
    assert read_batch(tmp_path / "state", 0).rejected_rows == 1


def test_a_keyed_job_needs_the_attributes_of_conditions_and_paused_rules(spark):
    paused = {"id": "off", "expr": "ANY doors (open = 1)", "clear_when": "shut > 0", "enabled": False}
    rules = open_rules([WARM | {"clear_when": "fan + 1 > 2"}, paused], spark)
    needs = needs_of(rules, None, keyed=read_settings({"key": "place.rooms[0]", "order_by": "time"}))
    assert needs.names >= {"celsius", "fan", "doors.open", "shut", "place.rooms", "time"}
    assert not needs.any_attribute and needs_of(rules, None).names == {"celsius"}
    searching = open_rules([WARM | {"clear_when": "ANY ATTRIBUTE CONTAINS 'ok'"}], spark)
    assert needs_of(searching, None, keyed=needs.keyed).any_attribute


def test_files_without_the_key_fail_their_micro_batch(spark, tmp_path):
    (tmp_path / "in").mkdir()
    events, options = arriving_files(spark, tmp_path / "in")
    options |= {"key": "place", "order_by": "event_id", "every": "0 seconds"}
    query = match_stream(events, [WARM], tmp_path / "out", tmp_path / "state", **options)
    pq.write_table(pa.Table.from_pylist(readings(9)), tmp_path / "a.parquet")
    (tmp_path / "a.parquet").rename(tmp_path / "in/a.parquet")
    with pytest.raises(QueryFailed, match="`key` names 'place'"):
        query.awaitTermination(60)
    assert not (tmp_path / "state/commits/0").exists()


@pytest.mark.slow
def test_times_are_ordered_in_their_declared_zone(spark, tmp_path):
    schema = Schema((Attribute("time", "timestamp", zone="Asia/Tokyo"),))
    build(spark.createDataFrame([WARM]), tmp_path / "rules", schema=schema)
    cold, warm = readings(4, 9)
    arrive(tmp_path, "a", [cold | {"time": "2025-01-01T12:00:00"}, warm | {"time": "2025-01-01T04:00:00Z"}])
    events, options = arriving_files(spark, tmp_path / "in")
    options |= {"key": "room", "order_by": "time", "notify_cleared": True, "once": True}
    match_stream(
        events, tmp_path / "rules", tmp_path / "out", tmp_path / "state", **options
    ).awaitTermination()
    assert pq.read_table(tmp_path / "out")["state"].to_pylist() == ["matched"]


def test_options_that_cannot_work_are_refused(spark, tmp_path):
    (tmp_path / "in").mkdir()
    events, options = arriving_files(spark, tmp_path / "in")
    for given, text in [
        ({"key": "room"}, "needs `order_by`"),
        ({"order_by": "time"}, "needs a `key`"),
        ({"cooldown_s": 5}, "needs a `key`"),
        ({"key": "room", "cooldown_s": -1}, "cooldown_s"),
        ({"key": "room", "hold_s": 5}, "needs the times"),
    ]:
        with pytest.raises(CallerError, match=text):
            match_stream(events, [WARM], tmp_path / "out", tmp_path / "state", **options, **given)
    assert os.listdir(tmp_path) == ["in"]
    with pytest.warns(PubSubWarning, match="`clear_when` of some rules has no effect"):
        match(spark.sql("SELECT 1 event_id, 9 celsius"), [WARM])


def test_scale_out_serves_a_keyed_queue_that_is_created_meanwhile(spark, cluster, tmp_path, monkeypatch):
    address, keyed_orders = RunningCluster(cluster.data_dir, tenant="scaled"), scale_out.keyed_orders

    def then_create(cluster):
        found = keyed_orders(cluster)
        client.queue_put(QUEUE, key="room", notify_cleared=True)
        return found

    monkeypatch.setattr(scale_out, "keyed_orders", then_create)
    arrive(tmp_path, "z", readings(9, 10, 5))
    arrive(tmp_path, "a", readings(*[12] * 50, first=3))
    events, options = arriving_files(spark, tmp_path / "in")
    with address.client() as client, pytest.warns(PubSubWarning, match="needs every event"):
        client.subscribe_many([WARM])
        match_stream(events, address, address, tmp_path / "state", once=True, **options).awaitTermination()
        told = [(one.state, one.event["celsius"]) for one in client.queue_receive(QUEUE)]
    assert told[0][0] == "matched" and told[1:] == [("cleared", 5), ("matched", 12)]


def test_scale_out_sorts_text_as_a_queue_reads_it(spark):
    times = ["9", "10", "2026-01-01T12:00:00+05:00", "2026-01-01T08:00:00Z"]
    batch = spark.sql(f"SELECT explode(array{tuple(times[::-1])}) time")
    assert [row.time for row in scale_out.in_order(batch, Order.NONE, ["time"], []).collect()] == times
