"""`outage_s` tells a dead feed from dead devices, and uploads that overlap are no fault."""

from datetime import timedelta
from random import Random

import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain
from tests.support.scale import scaled

START_S = 1_750_000_000
FLEET = {
    "key": "pump",
    "silence_s": timedelta(minutes=15),
    "outage_s": timedelta(minutes=2),
    "owners": "watch",
}


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        yield cluster


def fleet(cluster, tenant=None):
    client = cluster.client(tenant=tenant)
    client.queue_put("q", **FLEET)
    client.subscribe("alive = true", owner="watch")
    return client


def beat(client, minutes, pumps, alive=True):
    """Return the minute and the pump of each report."""
    told = []
    for minute in minutes:
        client.publish([{"pump": one, "alive": alive} for one in pumps], at=(START_S + 60 * minute) * 10**6)
        told += [(minute, one.event["pump"]) for one in drain(client, "q")]
    return told


@pytest.mark.parametrize("meanwhile", ["nothing", "other events", "stop", "crash"])
def test_the_time_of_an_outage_is_no_silence(cluster, meanwhile):
    client = fleet(cluster)
    assert beat(client, [0], [1, 2, 3]) + beat(client, range(1, 6), [2, 3]) == []
    if meanwhile != "nothing":
        assert beat(client, [6, 8, 30, 60], [1, 2], alive=False) == []
        if meanwhile != "other events":
            getattr(cluster, meanwhile)()
            cluster.start()
        assert beat(client, [90, 100], [1], alive=False) == [] and client.queue_get("q")["in_outage"]
        assert "the feed of the queue `q` is down" in health(client.status()).problems[0]
    assert beat(client, range(120, 140), [3]) == [(130, 1), (135, 2)]
    assert health(client.status()).verdict == "healthy"


def expected_reports(heard_by_minute, silence, outage):
    """Return what `beat` must, for the pumps that are heard in each minute. Timers run before its batch."""
    told, silent_from, last_heard = [], {}, 0
    for minute, pumps in enumerate(heard_by_minute):
        if minute - last_heard < outage:
            due = sorted(pump for pump, since in silent_from.items() if minute - since >= silence)
            told += [(minute, pump) for pump in due]
            silent_from = {pump: since for pump, since in silent_from.items() if pump not in due}
        elif pumps:
            silent_from = {pump: since + minute - last_heard for pump, since in silent_from.items()}
        if pumps:
            silent_from, last_heard = silent_from | dict.fromkeys(pumps, minute), minute
    return told


@pytest.mark.parametrize("seed", range(scaled(16)))
def test_only_matches_end_an_outage_while_pumps_die_and_timers_run_out(cluster, seed):
    random, client, heard_by_minute = Random(seed), fleet(cluster), []
    client.queue_put("q", **FLEET | {"outage_s": timedelta(minutes=7)})
    dies_at = {pump: random.randrange(80) for pump in range(1, 20)} | {20: 999}
    while len(heard_by_minute) < 100:
        for _ in range(random.randint(1, 12)):
            heard_by_minute.append([pump for pump, at in dies_at.items() if len(heard_by_minute) <= at])
        heard_by_minute += [[]] * random.choice([3, 8, 12, 20])
    told = []
    for minute, pumps in enumerate(heard_by_minute):
        if random.random() < 0.03:
            cluster.stop()
            cluster.start()
            # The clock's first step after a start does not count.
            beat(client, [max(minute - 1, 0)], [0], alive=False)
        told += sorted(beat(client, [minute], pumps or [0], alive=bool(pumps)))
    assert told == expected_reports(heard_by_minute, silence=15, outage=7)
    assert told and 20 not in [pump for _, pump in told]


def test_another_tenants_feed_goes_on_counting(cluster):
    down, up = fleet(cluster, "a"), fleet(cluster, "b")
    beat(down, [0], [1, 2]), beat(up, [0], [1, 2])
    assert beat(up, range(1, 20), [2]) == [(15, 1)] and beat(down, [20], [2]) == []


def test_removing_the_setting_ends_the_outage(cluster):
    client = fleet(cluster)
    beat(client, [0, 10], [1], alive=False)
    assert health(client.status()).verdict == "healthy"  # it watches no key yet
    beat(client, [10], [1]), beat(client, [60], [1], alive=False)
    client.queue_put("q", **FLEET | {"outage_s": None})
    assert beat(client, range(61, 80), [9], alive=False) == [(75, 1)]


@pytest.mark.parametrize("silence_s", [None, 120])
def test_it_must_be_below_the_silence(cluster, silence_s):
    with pytest.raises(CallerError, match="needs a longer `silence_s`"):
        cluster.client().queue_put("q", **FLEET | {"silence_s": silence_s})


@pytest.mark.parametrize(
    ("step", "batch_size", "is_healthy"), [(1, 99, True), (1, 5, True), (-1, 99, True), (-1, 1, False)]
)
def test_uploads_may_overlap_but_not_run_backwards_across_batches(cluster, step, batch_size, is_healthy):
    client = cluster.client()
    client.queue_put("q", key="room", order_by="time")
    for now_s in range(START_S, START_S + 5 * 3_600, 1_800):
        readings = [{"room": 1, "time": f"{at}.25"} for at in range(now_s - 10_800, now_s, 600)][::step]
        for first in range(0, len(readings), batch_size):
            client.publish(readings[first : first + batch_size], at=now_s * 10**6)
    assert client.queue_get("q")["late"] > 100
    assert (health(client.status()).verdict == "healthy") == is_healthy
