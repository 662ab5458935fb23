"""Queues with a key or a cooldown agree with a plain model, across restarts, failed writes and expiry."""

import datetime
import random
import select
import sqlite3
from collections import defaultdict
from contextlib import closing
from functools import partial
from zoneinfo import ZoneInfo

import pytest

from pubsub_cluster.alerts import newcomers, packing
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.queues.backlog.digest_times import next_local_time
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.deduplication import expiry, table
from pubsub_cluster.coordinator.queues.store import outbox_store
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.coordinator.queues.store.state import schema
from pubsub_cluster.coordinator.queues.store.state.jobs import Read
from tests.support.deduplication_model import DeduplicationModel
from tests.support.intake_catalogue import NAMES
from tests.support.keyed_site import QUEUES, Site, ends, event
from tests.support.outbox_driver import fail_after_commit


def is_taken(settings, row):
    owner = NAMES[row % len(NAMES)]
    return owner in settings.get("owners", NAMES) and owner.startswith(settings.get("owner_prefix", ""))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(16))
def test_queues_agree_with_the_model(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(packing, "PACK_ALERTS_MAX", 5)
    monkeypatch.setattr(table, "CACHE_SIZE_BYTES", 2_000)
    monkeypatch.setattr(expiry, "PAGE_ROWS", 8)
    monkeypatch.setattr(expiry, "INTERVAL_S", 2)
    draw, numbers, write = random.Random(seed), iter(range(10**6)), outbox_store._write
    names = draw.sample(sorted(QUEUES), draw.choice([1, 3, len(QUEUES)]))
    models, liked = {name: DeduplicationModel(**QUEUES[name]) for name in names}, defaultdict(list)

    def batch():
        events = []
        for _ in range(draw.choice([1, 1, 4, 25])):
            key = draw.choice([None, *range(6), "x", "a longer key"])
            if draw.random() < 0.5:
                liked[key] = sorted(draw.sample(range(9), draw.randrange(5)))
            events.append({"n": next(numbers), "k": key, "j": draw.randrange(3), "rows": liked[key]})
            if seed % 2:
                events[-1]["stays"] = draw.sample(range(9), 5)
        return events

    def failing(connection, jobs, *more):
        if any(isinstance(job, outbox_store.StoredRecord) for job in jobs):
            raise sqlite3.OperationalError("disk I/O error")
        return write(connection, jobs, *more)

    with Site(tmp_path) as site:
        for name in names:
            site.driver.create_queue(name, **QUEUES[name])
        for step in range(60):
            site.now_s += draw.choice([0, 0, 1, 3, 12])
            batches, fails = [batch() for _ in range(draw.randint(1, 3))], draw.random() < 0.1
            with monkeypatch.context() as patch:
                if fails:
                    patch.setattr(outbox_store, "_write", failing)
                records = []
                for at, events in enumerate(batches):
                    try:
                        records.append(site.stage(events, f"{step}-{at}"))
                    except StoreError:  # the failure of an earlier one was reported during its read
                        assert fails
                        records.append(True)
                site.wait()
            for events, record in zip(batches, records, strict=True):
                for one in () if fails and record else events:
                    for name, model in models.items():
                        rows = [row for row in one["rows"] if is_taken(QUEUES[name], row)]
                        model.take(one, dict.fromkeys(rows), site.now_s, partial(ends, one))
            if draw.random() < 0.15:
                site.restart()
                if (
                    not fails
                    and records[0]
                    and all(QUEUES[name].keys() & {"key", "cooldown_s"} for name in names)
                ):
                    assert not site.stage(batches[0], f"{step}-0")  # resent, because its reply was lost
            for name in names:
                if draw.random() < 0.3 or step == 59:
                    found, expected = site.drain(name), models[name].drain()
                    if (
                        seed % 2 and models[name].replaces
                    ):  # a notification that stays for one rule stays whole
                        kept = {(n, row % len(NAMES)) for n, row in expected if row >= 4}
                        found = [
                            one
                            for one in found
                            if one in expected or (one[0], one[1] % len(NAMES)) not in kept
                        ]
                    assert found == expected, (step, name)
        site.now_s += 40 * 86_400
        site.driver.until(lambda: not site.alert_state.table.size)
        assert not site.alert_state.table.counts


def test_a_checkpoint_waits_for_the_next_record_but_not_for_long(tmp_path, monkeypatch):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k")
        service, put, jobs = site.driver.service, site.driver.store.put, []
        queue = service.outbox.queues.named("default", "q")
        monkeypatch.setattr(site.driver.store, "put", lambda job: (jobs.append(type(job).__name__), put(job)))
        for n in range(3):
            service.tick(now_s := 1e9 + n / 10)
            site.stage([event(n, n, 1)])
            while service.recorder._outstanding or service._is_checkpointing:
                assert select.select([service.wake_fd], [], [], 30)[0]
                service.poll()
            assert service.outbox.settle(queue, [n + 1])
        assert jobs == ["StoredRecord", *["StoredRecord", "Checkpoint"] * 2]
        assert 0 < service.wait_s(now_s) < 0.2
        service.work(now_s + 0.2)
        assert jobs[5:] == ["Checkpoint"]


def test_new_keys_for_many_owners_are_handled_together(tmp_path, monkeypatch):
    for name in (
        "routing.intake._shares_by_queue",
        "backlog.leases.Leases._take",
        "backlog.lanes.Lanes._add",
    ):
        monkeypatch.setattr(f"pubsub_cluster.coordinator.queues.{name}", None)
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k")
        site.publish([event(n, n, n, n + 3) | {"text": "x" * 5_000} for n in range(3)])
        assert site.drain("q") == [(n, row) for n in range(3) for row in (n, n + 3)]


def test_an_event_that_depends_on_an_uncommitted_one_waits_for_its_commit(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k")
        assert site.stage([event(0, "x", 1)]) < site.stage([event(1, "x", 1)])
        site.wait()
        assert not site.stage([event(2, "x", 1)]) and site.alert_state.totals["default"]["suppressed"] == 2
        assert site.stage([event(3, "x")]) < site.stage([event(4, "x")])


@pytest.mark.parametrize("seed", range(8))
def test_a_resent_batch_that_changed_nothing_does_not_undo_a_later_one(tmp_path, monkeypatch, seed):
    has_alerts, has_plain_queue, fails = (seed >> bit & 1 for bit in range(3))
    draft, live = [event(0, "x", 1)], [event(1, "x", 0)]

    def failing(*_):
        raise sqlite3.OperationalError("disk I/O error")

    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1e-3, owners=(NAMES[0],))
        if has_plain_queue:
            site.driver.create_queue("plain")
        if has_alerts:
            site.publish([event(2, "y", 0)])
        assert bool(site.stage(draft, "draft")) == has_plain_queue, "it costs no commit of its own"
        site.wait()
        if fails:
            with monkeypatch.context() as patch:
                patch.setattr(outbox_store, "_write", failing)
                site.publish(live)
        site.publish(live)
        site.restart()
        site.publish(draft, "draft")
        assert (1, 0) in site.drain("q")


def test_a_decision_that_waited_for_a_worker_sees_a_failed_write(tmp_path, monkeypatch):
    def failing(*_):
        raise sqlite3.OperationalError("disk I/O error")

    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", notify_cleared=True)
        matched = site.publication([event(1, "x") | {"stays": [5]}, event(2, "x", 5)])
        with monkeypatch.context() as patch:
            patch.setattr(outbox_store, "_write", failing)
            site.stage([event(0, "x", 5)])
            next(steps := site.driver.service.recorder.keep(matched))
            site.wait()
        site.driver.result_of(steps)
        assert site.drain("q") == [(2, 5)]


@pytest.mark.long
def test_updates_do_not_put_a_digest_off(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1_000)
        queue = site.driver.service.outbox.queues.named("default", "q")
        site.publish([event(0, "x", 0)])
        queue.shares.oldest.record.queued_s -= 900
        site.publish([event(1, "y", 0)])
        for n in range(2, 200):
            site.publish([event(n, "x", 0)])
        site.restart()
        queue = site.driver.service.outbox.queues.named("default", "q")
        assert queue.waiting_count == 2 and not site.drain("q")
        site.driver._now_s += 100
        assert site.drain("q") == [(1, 0), (199, 0)]


def test_an_update_during_a_lease_is_not_reported(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1e-3)
        site.publish([event(0, "x", 0)])
        items = site.driver.lease("q")
        site.publish([event(1, "x", 0)])
        site.driver.settle("q", "ack", items)
        assert len(items) == 1 and not site.drain("q")


@pytest.mark.parametrize("on_full", ["drop_oldest", "refuse"])
def test_updates_need_no_room_in_a_full_digest(tmp_path, on_full):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1e-3, backlog_max=10, on_full=on_full)
        for first in (0, 10, 20):
            site.publish([event(first + key, key, 0) for key in range(10)])
        assert site.drain("q") == [(n, 0) for n in range(20, 30)]


def test_a_key_does_not_expire_while_it_is_in_a_digest(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1e-3, key_ttl_s=60)
        site.publish([event(0, "sold", 0), event(1, "edited", 0)])
        site.now_s += 7_200
        site.publish([event(2, "sold"), event(3, "edited", 0)])
        assert site.drain("q") == [(3, 0)]


def test_at_the_limit_a_queue_repeats_and_leaves_room_for_others(tmp_path):
    with Site(tmp_path, OutboxQuotas(remembered_max=10)) as site:
        site.driver.create_queue("large", key="k", owners=("a",))
        site.driver.create_queue("small", key="k", owners=("ab",))
        for _ in range(2):
            site.publish([event(n, n, 0) for n in range(12)])
            site.publish([event(0, "x", 1)])
        assert len(site.drain("large")) == 12 + 4 and site.drain("small") == [(0, 1)]
        assert site.alert_state.totals["default"]["not_remembered"] == 8


@pytest.mark.parametrize(
    "settings",
    [{}, {"hold_s": 60}, {"cooldown_s": 60}, {"notify_cleared": True}, {"digest_s": 1e-3}, {"silence_s": 60}],
    ids=str,
)
@pytest.mark.parametrize("seed", range(3))
def test_at_the_limit_new_keys_that_are_decided_once_take_the_same_room(tmp_path, settings, seed):
    """Which of them are remembered may differ, so each batch has keys of its own."""

    def outcome(newcomers_min):
        draw, found = random.Random(seed), []
        (folder := tmp_path / str(newcomers_min)).mkdir()
        with pytest.MonkeyPatch.context() as patch, Site(folder, OutboxQuotas(remembered_max=30)) as site:
            patch.setattr(newcomers, "NEWCOMERS_MIN", newcomers_min)
            for name in "qr":
                site.driver.create_queue(name, key="k", **settings)
            for first in range(0, 40, 10):
                keys = [first + draw.randrange(8) for _ in range(6)]
                site.publish([event(first + n, k, *draw.sample(range(6), 3)) for n, k in enumerate(keys)])
                told = [site.drain(name) for name in "qr"]
                is_early = "hold_s" in settings or "silence_s" in settings  # only those without room
                found += [list(map(len, told)) if is_early else told, dict(site.alert_state.table.counts)]
            return found, site.alert_state.totals["default"]

    found, figures = outcome(2)
    assert (found, figures) == outcome(1_000) and figures["not_remembered"]


def test_an_outbox_of_format_3_keeps_its_notifications(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("old")
        site.publish([event(0, "x", 0)])
    with closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection, connection:
        for name in (*schema.TABLES, "journal"):
            connection.execute(f"DROP TABLE {name}")
        connection.execute("UPDATE meta SET value = '3' WHERE key = 'format'")
    with Site(tmp_path) as site:
        site.driver.create_queue("new", key="k")
        site.publish([event(1, "x", 0), event(2, "x", 0)])
        assert (len(site.drain("old")), site.drain("new")) == (3, [(1, 0)])


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"])
@pytest.mark.parametrize("at", ["00:00", "02:15", "08:00:30", "23:30"])
def test_a_daily_time_comes_once_a_day_all_year(zone, at):
    instants = [datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC).timestamp()]
    for _ in range(366):
        instants.append(next_local_time(at, zone, int(instants[-1])))
    local = [datetime.datetime.fromtimestamp(one, ZoneInfo(zone)) for one in instants[1:]]
    assert len({one.date() for one in local}) == 366 == (local[-1].date() - local[0].date()).days + 1
    assert sum(one.time() != datetime.time.fromisoformat(at) for one in local) <= 1


def test_nothing_succeeds_while_a_batch_is_taken_back_but_not_yet_refused(tmp_path, monkeypatch):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k")
        monkeypatch.setattr(site.driver.store._thread, "put", lambda _: None)
        other, alarm = site.stage([event(0, "y", 0)]), site.stage([event(1, "x", 0)])
        site.driver.service.recorder.on_record(other, StoreError("no room"))
        with pytest.raises(StoreError, match="no room"):
            site.stage([event(2, "x")])
        site.driver.service.recorder.on_record(alarm, StoreError("no room"))
        assert site.stage([event(1, "x", 0)])


def test_two_trims_of_one_row_do_not_undo_each_other(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k")
        site.publish([event(0, "x", 0, 1, 2)])
        site.drain("q")
        page = site.driver.result_of(site.alert_state.table.read(Read(None, 1_000)))
        site.driver.result_of(site.alert_state.table.trim(page, lambda alerts: alerts.handles() != 1))
        site.driver.result_of(site.alert_state.table.trim(page, lambda alerts: alerts.handles() != 2))
        site.publish([event(1, "x", 0, 1, 2)])
        assert site.drain("q") == [(1, 0), (1, 1)]


def test_an_error_after_a_commit_does_not_silence_the_retry(tmp_path, monkeypatch):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k")
        with monkeypatch.context() as patch:
            fail_after_commit(patch)
            site.publish([event(0, "x", 0)])
        site.publish([event(0, "x", 0)])
        assert site.drain("q") == [(0, 0)] and site.alert_state.table.size == 1
