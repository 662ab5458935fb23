"""`digest_at` with a weekday or a day of the month."""

import random
from bisect import bisect_right
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import httpx
import pytest
from click.testing import CliRunner

from pubsub_cluster import CallerError, Cluster
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.queues.backlog.digest_times import next_local_time
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

MINUTE, DAY = timedelta(minutes=1), timedelta(days=1)
NAMES = "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"


def first_showings(zone, start, day_count):
    """Watch a wall clock minute by minute, and return the instants of each of its readings.

    Only the first showing of a time counts. A skipped one comes when the old clock would have shown it.
    """
    found, latest = {}, start.astimezone(zone).replace(tzinfo=None)
    for count in range(1, day_count * 1_440):
        instant = start + count * MINUTE
        shown = instant.astimezone(zone).replace(tzinfo=None)
        while latest < shown:
            latest += MINUTE
            name = f"{NAMES[latest.weekday()]} {latest.hour:02}:{latest.minute:02}"
            found.setdefault(name, []).append(instant.timestamp())
            instant = instant + MINUTE if latest + MINUTE < shown else start + count * MINUTE
    return found


@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("UTC", "2026-12-31"),
        ("Asia/Kathmandu", "2028-02-29"),
        ("Pacific/Kiritimati", "2026-06-01"),
        *[("Europe/Berlin", day) for day in ("2026-03-29", "2026-10-25")],
        *[("America/Santiago", day) for day in ("2026-04-05", "2026-09-06")],  # at midnight
        *[("America/Nuuk", day) for day in ("2026-03-29", "2026-10-25")],  # skips Saturday's last hour
        *[("Australia/Lord_Howe", day) for day in ("2026-04-05", "2026-10-04")],  # by half an hour
        ("Pacific/Apia", "2011-12-30"),  # skips a Friday
    ],
)
def test_the_time_is_that_of_a_watched_clock(zone, change):
    start = datetime.fromisoformat(change).replace(tzinfo=UTC) - 9 * DAY
    chooser, start_s = random.Random(1), int(start.timestamp())
    for name, instants in first_showings(ZoneInfo(zone), start, 20).items():
        if name.endswith((":00", ":29", ":30", ":59")):
            edges = [int(one) + step for one in instants[:-1] for step in (-1, 0)]
            for after_s in (*edges, *(start_s + chooser.randrange(12 * 86_400) for _ in range(3))):
                assert next_local_time(name, zone, after_s) == instants[bisect_right(instants, after_s)], name


@pytest.mark.parametrize(
    "given", ["mon 08:00", "Monday 08:00", "Mon", "Mon 8:00", "Mon  08:00", "08:00 Mon", "Mon,Tue 08:00",
              "Mon 24:00", "Mon 08:00\n", " 08:00", "weekly", 480, "0 08:00", "01 08:00", "29 08:00"],
)  # fmt: skip
def test_another_spelling_is_shown_the_right_one(given):
    with (
        SimulatedCluster(has_tuner=False, workers=1) as cluster,
        pytest.raises(CallerError, match="Mon 08:00"),
    ):
        cluster.client().queue_put("q", digest_at=given)


def test_a_monthly_digest_comes_on_its_day_in_its_zone():
    due = datetime(2040, 4, 1, 6, tzinfo=UTC)
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        client = cluster.client()
        client.queue_put("q", key="id", digest_at="1 08:00", time_zone="Europe/Berlin")
        client.subscribe("id > 0")
        client.publish({"id": 1}, at=datetime(2040, 3, 1, 7, tzinfo=UTC))
        client.publish({"id": 2}, at=due - MINUTE)
        assert not drain(client, "q")
        client.publish([], at=due)
        assert [one.event["id"] for one in drain(client, "q")] == [1, 2]


def test_keys_outlast_a_shorter_key_ttl_s_and_summer_time_counts():
    tuesday, monday = datetime(2040, 3, 20, tzinfo=UTC), datetime(2040, 3, 26, 6, tzinfo=UTC)
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        client = cluster.client()
        client.queue_put("q", key="id", key_ttl_s=DAY, digest_at="Mon 08:00", time_zone="Europe/Berlin")
        client.subscribe("price < 100")
        client.publish([{"id": id, "price": 50} for id in range(3)], at=tuesday)
        client.publish([], at=tuesday + 4 * DAY)
        cluster.advance(1_300)  # old keys are removed
        client.publish([{"id": 0, "price": 500}, {"id": 1, "price": 40}], at=monday - MINUTE)
        assert not drain(client, "q")
        client.publish([], at=monday)
        assert [one.event for one in drain(client, "q")] == [{"id": 2, "price": 50}, {"id": 1, "price": 40}]


@pytest.mark.cluster
def test_every_entrance_takes_it_and_it_is_stored(tmp_data_dir):
    def run(*arguments):
        done = CliRunner().invoke(cli, [*map(str, arguments), "--data", str(cluster.data_dir)])
        assert done.exit_code == 0, done.output
        return done.stdout

    def times(client):
        return {one["name"]: one["digest_at"] for one in client.queue_list()}

    expected = {"command": "Mon 08:00", "file": "28 08:00", "http": "Sun 17:30:15"}
    rules, backup = tmp_data_dir / "rules.yaml", tmp_data_dir / "backup.packed"
    rules.write_text("- queue: file\n  digest_at: 28 08:00\n- {id: a, expr: x = 1}\n")
    with Cluster(tmp_data_dir / "data", http="127.0.0.1:0") as cluster, cluster.client() as client:
        run("queue", "put", "command", "--digest-at", "Mon 08:00")
        assert "every Mon at 08:00 UTC" in run("queue", "show", "command")
        run("apply", "--name", "rules", rules)
        assert "every month on day 28 at 08:00 UTC" in run("queue", "show", "file")
        url = f"{client.status()['http']['url']}/v1/queues/http"
        headers = {"Authorization": f"Bearer {client.temporary_token()['token']}"}
        assert "Mon 08:00" in httpx.put(url, headers=headers, json={"digest_at": "Sunday"}, timeout=60).text
        httpx.put(url, headers=headers, json={"digest_at": expected["http"]}, timeout=60).raise_for_status()
        client.backup(backup, full=False)
        cluster.kill()
        cluster.start()
        assert times(client) == expected
    with Cluster() as cluster, cluster.client() as client:
        client.restore(backup)
        assert times(client) == expected
