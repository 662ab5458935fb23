"""Records what 0.5.0 added: a full backup, polygons, and the state of its queue and stream settings."""

import json
import time
from pathlib import Path

import pubsub_cluster
from pubsub_cluster import Client, Engine
from tests.compatibility import record_alerts
from tests.compatibility.record_queues import TEN_YEARS_S, WAIT_S_MAX, start

STORED = ["applications.full", "applications.backup", "applications.engine", "timed-stream"]
EARLIER = (*record_alerts.EARLIER, "0.4.0")
VERSIONS = [one for one in record_alerts.VERSIONS if one not in EARLIER]

TRIANGLE = {"type": "Polygon", "coordinates": [[[13.3, 52.5], [13.5, 52.5], [13.4, 52.6]]]}
LISTING = {"id": 1, "text": "nato surplus from the U.S.", "lat": 52.55, "lon": 13.4}
PENDING_BYTES = 1_000_000
_OWN_CLOCK = {"order_by": "time", "order_ttl_s": TEN_YEARS_S, "event_time": True}
_SETTINGS = {
    "once": {"key": "id", "notify_once": True},
    "buffered": {"key": "room", "hold_s": 600, "cooldown_s": 3_600, "notify_cleared": True, **_OWN_CLOCK},
    "silent": {"key": "device", "silence_s": TEN_YEARS_S, "notify_cleared": True},
    "kept": {"key": "offer", "digest_s": 0.1, "attempts_max": 1},
}
QUEUES = {name: own | {"owners": [name], "key_ttl_s": TEN_YEARS_S} for name, own in _SETTINGS.items()}
STREAM_OPTIONS = ("--event-time", "--hold", "600", "--cooldown", "3600", "--order-ttl", str(TEN_YEARS_S))


def reading(room: int, minute: int, celsius: int) -> dict[str, int]:
    """Return an event whose id shows its room and minute."""
    return record_alerts.reading(room, minute, celsius) | {"time": 1_700_000_000 + 60 * minute}


# Room 1 is left pending and room 2 in a cooldown. Of the later readings, each room's last one is reported.
READINGS = [reading(1, 5, 9), reading(2, 0, 9), reading(2, 10, 9), reading(2, 11, 0)]
MESSAGES = [(210, "matched"), (211, "cleared")]
LATER_READINGS = [reading(1, 4, 0), reading(1, 14, 9), reading(1, 15, 9)]
LATER_READINGS += [reading(2, 20, 9), reading(2, 69, 9), reading(2, 70, 9)]
LATER_MESSAGES = [(115, "matched"), (270, "matched")]


def _subscribe_area(client: Client | Engine) -> None:
    words = pubsub_cluster.search('"NATO"', fields=["text"], exact_quotes=True, match_case=False)
    words &= pubsub_cluster.search("US", fields=["text"], syntax="full")
    client.subscribe(words & pubsub_cluster.point("lat", "lon").inside(TRIANGLE), id="area", owner="once")


def record_applications() -> None:
    """Leave a mailed listing, `READINGS`, a watched device, and an update behind a dead digest."""
    here = Path.cwd()
    cluster = start(here / "applications", snapshot_after=1)
    with cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        _subscribe_area(client)
        client.subscribe_many([record_alerts.WARM | {"owner": "buffered"}])
        client.subscribe("EXISTS device", id="alive", owner="silent")
        client.subscribe("price < 10", id="cheap", owner="kept")
        client.quota("default", pending_bytes=PENDING_BYTES)
        for name, settings in QUEUES.items():
            client.queue_put(name, **settings)
        client.publish([LISTING, *READINGS, {"device": 1}, {"offer": 1, "price": 9}])
        client.update("alive", enabled=False)
        client.queue_ack("once", client.queue_receive("once", wait_s=60))
        client.queue_nack("kept", client.queue_receive("kept", wait_s=60))
        client.publish({"offer": 1, "price": 4})
        deadline_s = time.monotonic() + WAIT_S_MAX
        while not any(here.glob("applications/snapshots/*.packed")):  # any has the polygon
            assert time.monotonic() < deadline_s
            time.sleep(0.1)
        client.backup(here / "applications.backup", full=False)
        client.backup(here / "applications.full", full=True)
    _subscribe_area(engine := Engine())
    engine.save("applications.engine")


def record_timed_stream() -> None:
    """Leave the state after `READINGS`."""
    folder = Path.cwd() / "timed-stream"
    (folder / "events").mkdir(parents=True)
    (folder / "rules.ndjson").write_text(json.dumps(record_alerts.WARM))
    record_alerts.run_keyed_stream(folder, "first", READINGS, *STREAM_OPTIONS)
