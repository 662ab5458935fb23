"""Readings in a declared zone keep their alarms when clocks go back, and through an upgrade."""

from datetime import UTC, datetime

import pytest

from pubsub_cluster import Attribute, Schema
from pubsub_cluster.coordinator.queues.backlog import queues
from pubsub_cluster.coordinator.queues.deduplication import lateness
from pubsub_cluster.coordinator.queues.store import catalogue_mark
from pubsub_cluster.language.timestamps import datetime_us
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain, put_whole


def cluster_in(zone):
    schema = Schema((Attribute("time", "timestamp", zone=zone),))
    return SimulatedCluster(has_tuner=False, workers=1, injected_clock=True, schema=schema)


def watching(cluster):
    client = cluster.client(tenant="plant")
    client.queue_put("q", key="room", order_by="time", notify_cleared=True)
    client.subscribe("celsius > 8")
    return client


def is_told(client, time, celsius, arrival):
    at_us = datetime_us(datetime.fromisoformat(arrival))
    client.publish({"room": 1, "time": time, "celsius": celsius}, at=at_us)
    return bool(drain(client, "q"))


@pytest.mark.parametrize(("separator", "arrival_day"), [("T", 25), ("t", 25), (" ", 26)])
def test_the_repeated_hour_counts_in_the_order_of_arrival(separator, arrival_day):
    with cluster_in("Europe/Berlin") as cluster:
        client = watching(cluster)
        for time, celsius, arrival, expected in [
            ("02:55", 4, "00:55", False),
            ("02:05", 12, "01:05", True),
            ("01:59", 4, "01:06", False),  # late in either hour
            ("02:50", 4, "01:50", True),
            ("03:00", 4, "02:00", False),
            ("02:59", 12, "02:06", False),  # so is this
        ]:
            reading = f"2026-10-25{separator}{time}:00", celsius
            assert is_told(client, *reading, f"2026-10-{arrival_day}T{arrival}Z") == expected, time
        assert client.queue_get("q")["late"] == 2


def test_a_later_upload_reports_an_alarm_within_the_repeated_hour():
    with cluster_in("Europe/Berlin") as cluster:
        client = watching(cluster)
        put_whole(client, "q", key="room", order_by="time", event_time=True, hold_s=1_200)
        readings = [("01:55", 12), ("02:00", 12), ("02:55", 4), ("02:05", 12), ("02:25", 12), ("02:30", 4)]
        told = [
            time
            for time, celsius in readings
            if is_told(client, f"2026-10-25T{time}", celsius, "2026-10-26T08:00Z")
        ]
        assert told == ["02:25"]


def upgraded(cluster, stores_mark=False):
    """Store a reading as 0.4.0 did, and restart. With the mark, 0.5.0 has run on that outbox."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(queues, "MARKED_ORDER", "")
        patch.setattr(lateness, "zone_of", lambda *_: UTC)
        if not stores_mark:
            patch.setattr(catalogue_mark, "read", lambda _: None)
        client = watching(cluster)
        assert not is_told(client, "2026-06-01T23:50:00", 4, "2026-06-02T01:00Z")
        cluster.stop()
        cluster.start()
    return client


def test_the_first_upload_after_an_upgrade_from_0_4_0_keeps_its_alarm():
    with cluster_in("Asia/Tokyo") as cluster:
        client, arrival = upgraded(cluster), "2026-06-03T01:00Z"
        assert is_told(client, "2026-06-02T01:00:00", 12, arrival)
        assert is_told(client, "2026-06-02T08:00:00", 4, arrival)
        cluster.crash()
        cluster.start()
        drain(client, "q")  # a crash may undo the last deletions
        assert not is_told(client, "2026-06-02T07:00:00", 12, arrival)
        assert client.queue_get("q")["late"] == 1


@pytest.mark.parametrize(
    ("zone", "stores_mark"), [("Asia/Tokyo", True), ("UTC", False), ("America/Lima", False)]
)
def test_other_newest_values_stay(zone, stores_mark):
    with cluster_in(zone) as cluster:
        assert not is_told(upgraded(cluster, stores_mark), "2026-06-01T12:00:00", 12, "2026-06-03T01:00Z")
