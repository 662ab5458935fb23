"""Damage to the stored alert state causes repeats and a warning, and never silence."""

import random
import shutil
import sqlite3
from contextlib import closing

import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.maintenance import damage as checks
from pubsub_cluster.coordinator.maintenance.damage import find_damage
from pubsub_cluster.coordinator.queues.store import alert_reset
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.coordinator.queues.store.state import schema
from tests.support.keyed_site import Site, event

KEYS, PAGE_SIZE_BYTES = range(600), 4_096
MATCHING, ENDING = [event(n, n, 0) for n in KEYS], [event(n, n) for n in KEYS]


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    with Site(folder := tmp_path_factory.mktemp("state")) as site:
        site.driver.store.state.alerts.secret = 1  # so that each run has the same pages
        site.driver.create_queue("q", key="k")
        for first in KEYS[::20]:  # so that the tables take the pages which a new table would need
            report_count(site, MATCHING[first : first + 20])
    return folder


@pytest.fixture
def folder(original, tmp_path):
    return shutil.copytree(original, tmp_path / "data")


def execute(folder, statement):
    with closing(sqlite3.connect(folder / OUTBOX_FILE)) as connection, connection:
        return connection.execute(statement).fetchall()


def zero_root_page(folder, name):
    ((page,),) = execute(folder, f"SELECT rootpage FROM sqlite_master WHERE name = '{name}'")
    with open(folder / OUTBOX_FILE, "r+b") as file:
        file.seek((page - 1) * PAGE_SIZE_BYTES)
        file.write(bytes(PAGE_SIZE_BYTES))


def check(site):
    report = find_damage(site.folder)
    site.driver.service.damage_found(report.outbox, report.outbox_records, report.alert_repair)
    site.driver.until(lambda: not site.driver.service._when_done)


def report_count(site, events):
    site.publish(events)
    return len(site.drain("q"))


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE alerts SET value = x'00'",
        "UPDATE alerts SET value = 7",
        "UPDATE alerts SET value = (SELECT value FROM alerts WHERE number = 6)",
        "UPDATE alerts SET key = key + 1",
        "DELETE FROM alerts",
    ],
)
def test_a_damaged_row_repeats_only_its_own_key_and_only_once(folder, damage):
    execute(folder, f"{damage} WHERE number = 5")
    with Site(folder) as site:
        assert report_count(site, MATCHING) == 1
        if "value" not in damage:  # no lookup meets the row
            check(site)
        assert site.driver.store.health.damaged_records == 1
        site.restart()
        assert report_count(site, MATCHING) == 0


@pytest.mark.parametrize("damage", ["count = 0", "count = 1 << 60", "queue = 9"])
def test_damaged_counts_are_counted_again(folder, damage):
    execute(folder, f"UPDATE alert_counts SET {damage}")
    with Site(folder) as site:
        assert (
            site.alert_state.table.counts == {1: len(KEYS)} and site.driver.store.health.damaged_records == 1
        )
    assert not find_damage(folder).outbox


@pytest.mark.long
@pytest.mark.parametrize("name", [*schema.TABLES, "alert_keys"])
def test_a_malformed_table_is_replaced(folder, name, caplog):
    zero_root_page(folder, name)
    with Site(folder) as site:
        assert report_count(site, MATCHING) == len(KEYS) and "reported once more" in caplog.text
        site.restart()
        assert report_count(site, MATCHING) == 0 and site.alert_state.table.size == len(KEYS)
    assert not find_damage(folder).outbox


@pytest.mark.long
@pytest.mark.parametrize("seed", range(24))
def test_a_flipped_bit_in_a_key_silences_nothing(folder, seed):
    draw, data = random.Random(seed), bytearray((folder / OUTBOX_FILE).read_bytes())
    key = draw.choice(execute(folder, "SELECT key FROM alerts"))[0].to_bytes(8, signed=True)
    at = draw.choice([data.index, data.rindex])(key)  # in the row or in the index
    data[at + draw.choice([0, 0, *range(-4, 10)])] ^= 1 << draw.randrange(8)
    (folder / OUTBOX_FILE).write_bytes(data)
    with Site(folder) as site:
        for _ in range(2):
            site.publish(ENDING)
            site.restart()
            assert report_count(site, MATCHING) == len(KEYS)


def test_without_room_for_new_tables_the_backlog_can_still_be_consumed(folder, monkeypatch):
    def full(*_):
        raise sqlite3.OperationalError("database or disk is full")

    with Site(folder) as site:
        site.publish([event(-1, -1, 0)])
    zero_root_page(folder, "alerts")
    monkeypatch.setattr(alert_reset, "create_tables", full)
    with Site(folder) as site:
        with pytest.raises(StoreError, match="full"):
            site.publish(MATCHING)
        site.restart()
        assert site.drain("q") == [(-1, 0)]
        monkeypatch.undo()
        assert [report_count(site, MATCHING) for _ in range(2)] == [len(KEYS), 0]


def test_a_background_check_stops_before_its_read_fills_the_disk(folder, monkeypatch):
    with Site(folder) as site:
        site.publish([event(-1, -1, 0)])
        monkeypatch.setattr(checks, "INSTRUCTIONS_PER_LOOK", 1_000)
        monkeypatch.setattr(checks, "WAL_SIZE_BYTES_KEPT", 0)
        assert not find_damage(folder, may_stop=True).is_partial
        monkeypatch.setattr(checks.Reserve, "free_bytes", lambda _: 0)
        assert (report := find_damage(folder, may_stop=True)).is_partial and not report.outbox
