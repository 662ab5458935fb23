"""A publication that is kept in steps has the effect of one kept at once, or none, whatever comes between."""

import contextlib
import itertools
import random
import shutil
import sqlite3
from collections import Counter
from functools import partial

import pytest
from msgspec.structs import replace

from pubsub_cluster.alerts import packing
from pubsub_cluster.base.errors import BusyError, LimitError, StoreError
from pubsub_cluster.client.queue_items import items_of
from pubsub_cluster.coordinator.queues.backlog import leases
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import Checkpoint
from pubsub_cluster.coordinator.queues.deduplication import planning, table
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets, deduplication, writer
from pubsub_cluster.coordinator.queues.routing import intake
from pubsub_cluster.coordinator.queues.store import outbox_store
from pubsub_cluster.coordinator.queues.store.state import writing
from pubsub_cluster.coordinator.runner import TaskQueue
from pubsub_cluster.protocol.queues import QueueSettings, Receive
from tests.support.intake_catalogue import Catalogue
from tests.support.keyed_site import QUEUES, Site, event
from tests.support.scale import scaled
from tests.support.steps import finished

pytestmark = pytest.mark.long

LARGE_BATCH = [event(n, n % 5, *range(n % 3, 12)) for n in range(10)]


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    for module, name, value in [
        (buckets, "STEP_MATCHES", 12),
        (deduplication, "STEP_WITHDRAWALS", 3),
        (writer, "WRITE_SIZE_BYTES", 600),
        (intake, "SPLIT_ROWS", 2),
        (intake, "SPLIT_SIZE_RATIO", 0),
        (packing, "PACK_ALERTS_MAX", 7),
        (table, "READ_SIZE_BYTES", 300),
        (writing, "DELETED_ROWS", 8),
    ]:
        monkeypatch.setattr(module, name, value)


def site_with(folder, names, quotas=None):
    folder.mkdir(exist_ok=True)
    site = Site(folder, quotas)
    for name in names:
        site.driver.create_queue(name, **QUEUES[name])
    return site


def steps_of(site, events, batch_id=None):
    return site.driver.service.recorder.keep_large_batch(site.publication(events, batch_id))


def by_owner(site, name):
    """Drain a queue; return each owner's notifications in order."""
    found = {}
    site.wait()
    while items := site.driver.lease(name, max=1_000):
        for one in items:
            found.setdefault(one.owner, []).append(
                (one.event["n"], tuple(one.ids), *filter(None, [one.state]))
            )
        site.driver.settle(name, "ack", items)
    return found


def leftovers(site):
    with contextlib.closing(sqlite3.connect(site.driver.store.path)) as connection:
        return connection.execute(
            "SELECT record FROM progress UNION SELECT number >> 20 FROM chunks "
            "EXCEPT SELECT number FROM records"
        ).fetchall()


@pytest.mark.parametrize("seed", range(scaled(10, at_least=10)))  # few reach a cooldown without a key
def test_steps_give_what_one_turn_does(tmp_path, monkeypatch, seed):
    draw, numbers, write = random.Random(seed), itertools.count(), outbox_store._write
    names = draw.sample(sorted(QUEUES), draw.choice([1, 3, len(QUEUES)]))
    failing_kind = [()]

    def failing(connection, jobs, *more):
        if any(isinstance(job, failing_kind[0]) for job in jobs):
            raise sqlite3.OperationalError("disk I/O error")
        return write(connection, jobs, *more)

    monkeypatch.setattr(outbox_store, "_write", failing)
    with site_with(tmp_path / "a", names) as site, site_with(tmp_path / "b", names) as reference:
        for turn in range(12):
            site.now_s = reference.now_s = site.now_s + draw.choice([0, 1, 7])
            events = [
                event(
                    n,
                    draw.choice([None, 0, 0, 1, 2]),
                    *sorted(draw.sample(range(30), draw.choice([0, 3, 27]))),
                )
                | {"j": n % 4, "stays": draw.sample(range(30), draw.choice([0, 3, 20]))}
                for n in itertools.islice(numbers, draw.choice([1, 6]))
            ]
            kinds = outbox_store.StoredRecord, outbox_store.AddChunks, outbox_store.Update
            failing_kind[0] = draw.choice([*kinds, *[()] * 9])
            try:
                site.driver.run(steps_of(site, events))
            except StoreError:
                events = []
            failing_kind[0] = ()
            if events:
                reference.publish(events)
            site.wait()
            assert not leftovers(site)
            assert site.alert_state.totals["default"] == reference.alert_state.totals["default"]
            if draw.random() < 0.3:
                site.restart()
                reference.restart()
            for name in names:
                if draw.random() < 0.25 or turn == 11:
                    assert by_owner(site, name) == by_owner(reference, name), (turn, name)


def test_after_a_crash_all_or_nothing_is_stored_and_a_resent_batch_counts_once(tmp_path, monkeypatch):
    names, write, images = ["plain", "keyed", "digest"], outbox_store._write, []
    earlier = [event(100 + key, key, 0, 20) for key in range(5)]

    def copying(connection, jobs, *more):
        state = write(connection, jobs, *more)
        images.append(shutil.copytree(tmp_path / "a", tmp_path / str(len(images))))
        return state

    with site_with(tmp_path / "a", names) as site:
        site.publish(earlier)
        backlogs = [[queue.waiting_count for queue in site.driver.service.outbox.queues]]
        with monkeypatch.context() as patch:
            patch.setattr(outbox_store, "_write", copying)
            site.driver.run(steps_of(site, LARGE_BATCH, "large_batch"))
        backlogs.append([queue.waiting_count for queue in site.driver.service.outbox.queues])
        expected = [by_owner(site, name) for name in names]
    outcomes = Counter()
    for image in images:
        with Site(image) as site:
            outcomes[
                backlogs.index([queue.waiting_count for queue in site.driver.service.outbox.queues])
            ] += 1
            assert not leftovers(site) and not site.driver.store.health.damaged_records
            site.driver.run(steps_of(site, LARGE_BATCH, "large_batch"))
            assert [by_owner(site, name) for name in names] == expected and not leftovers(site)
    assert outcomes[0] > 3 and outcomes[1]


@pytest.mark.parametrize("seed", range(6))
def test_other_work_goes_on_between_the_steps(tmp_path, seed):
    draw, names, others, done = random.Random(seed), ["plain", "keyed", "both"], [], []
    with site_with(tmp_path / "a", names) as site, site_with(tmp_path / "b", names) as reference:
        service = site.driver.service

        def create(tenant):
            return service.create(
                "", "new", lambda n: Definition(n, tenant, "t", QueueSettings()), done.append
            )

        neighbour = create("acme")
        site.driver.until(lambda: neighbour.is_open)
        changes = [
            lambda: service.delete(service.outbox.queues.named("default", "both"), done.append),
            lambda: create("default"),
        ]

        def between():
            if changes and draw.random() < 0.05:
                changes.pop()()
            if draw.random() < 0.1:
                service.outbox.checkpoint_again(
                    Checkpoint([], [], [], [], has_loss=True)
                )  # looks for orphans
                others.append(finished(service.recorder.keep(Catalogue("acme").matched("acme", [[0]]))))
                site.driver.until(lambda: neighbour.waiting_count == len(others))

        ended = []  # the large batch is stepped by hand, so another task occupies its task queue
        service.runner.start(TaskQueue("delivery", "default"), iter([lambda: ended]))
        site.driver.run(steps_of(site, LARGE_BATCH), between)
        ended.append(True)
        site.driver.until(lambda: len(done) == 3)
        reference.publish(LARGE_BATCH)
        site.restart()
        assert site.driver.service.outbox.queues.named("acme", "new").waiting_count == len(others) > 0
        assert not by_owner(site, "new")
        assert all(by_owner(site, name) == by_owner(reference, name) for name in names[:2])


@pytest.mark.parametrize("steps_left", range(1, 100, 9))
def test_a_digest_that_is_taken_during_a_large_batch_has_each_key_once(tmp_path, steps_left):
    with site_with(tmp_path, ["digest"]) as site:
        rounds = [[event(10 * turn + key, key, *range(8)) for key in range(6)] for turn in range(3)]
        site.publish(rounds[0])
        count, found = itertools.count(), []
        site.driver.run(steps_of(site, rounds[1]), count.__next__)
        steps, ended = (
            steps_of(site, rounds[2]),
            [],
        )  # it is stepped by hand, so another task occupies its task queue
        site.driver.service.runner.start(TaskQueue("delivery", "default"), iter([lambda: ended]))
        site.driver.run(itertools.islice(steps, max(next(count) - steps_left, 0)))
        queue = site.driver.service.outbox.queues.named("default", "digest")
        site.driver.service.consumers.receive(
            queue, b"c", "r", Receive(max=1_000, lease_s=1e6), site.driver._now_s
        )
        site.driver.run(steps)
        ended.append(True)
        site.driver.until(lambda: site.driver._leases)
        if items := items_of(site.driver._leases.pop()):
            found = [(one.event["n"], handle - 1) for one in items for handle in one.handles]
            site.driver.settle("digest", "ack", items)
        delivered = sorted((n % 10, row) for n, row in found + site.drain("digest"))
        assert delivered == list(itertools.product(range(6), range(8)))


@pytest.mark.parametrize("is_leased_first", [True, False])
def test_a_lease_between_the_buckets_of_one_key_loses_no_subscription(tmp_path, monkeypatch, is_leased_first):
    """An owner's subscriptions share a notification, but are decided in different buckets."""
    prepared, prepare = [], Judge.prepare
    monkeypatch.setattr(Judge, "prepare", lambda *given: prepared.append(None) or prepare(*given))
    with site_with(tmp_path, ["digest"]) as site:
        site.publish([event(0, 0, *range(30))])
        site.wait()
        items = site.driver.lease("digest", max=1_000) if is_leased_first else None
        prepared.clear()
        steps = steps_of(site, [event(1, 0, *range(30))])
        site.driver.run(itertools.takewhile(lambda pause: pause is not None or len(prepared) < 2, steps))
        if is_leased_first:
            site.driver.settle("digest", "release", items)
        else:
            items = site.driver.lease("digest", max=1_000)
        site.driver.run(steps)
        if not is_leased_first:
            site.driver.settle("digest", "release", items)
        assert items and len(prepared) > 2
        assert sorted(row for _, row in site.drain("digest")) == list(range(30))


def test_an_update_of_two_notifications_stays_if_only_one_of_them_is_delivered(tmp_path, monkeypatch):
    prepared, prepare = [], Judge.prepare
    monkeypatch.setattr(Judge, "prepare", lambda *given: prepared.append(None) or prepare(*given))
    with site_with(tmp_path, ["digest"]) as site:
        site.publish([event(0, 0, 0)])
        items = site.driver.lease("digest")
        site.publish([event(1, 0, 0, 6)])  # of the same owner, who now has one notification for each
        site.driver.settle("digest", "release", items)
        prepared.clear()
        steps = steps_of(site, [event(2, 0, 0, 6)])
        site.driver.run(itertools.takewhile(lambda pause: pause is not None or not prepared, steps))
        monkeypatch.setattr(leases, "RECEIVE_MAX", 1)
        [first] = items = site.driver.lease("digest", max=1)
        site.driver.run(steps)
        site.driver.settle("digest", "ack", items)
        assert list(first.ids) == ["s0"] and (2, 6) in site.drain("digest")


@pytest.mark.parametrize("key_count", [1, 1_000])
@pytest.mark.parametrize("name", ["plain", "some", "keyed", "cooled", "digest"])
def test_the_largest_step_does_not_grow_with_the_large_batch(tmp_path, monkeypatch, name, key_count):
    monkeypatch.setattr(buckets, "STEP_MATCHES", 300)
    monkeypatch.setattr(writer, "WRITE_SIZE_BYTES", 20_000)
    work, prepare, build_rows = [0], Judge.prepare, intake.build_rows

    def counted(size, result):
        work[-1] += size
        return result

    monkeypatch.setattr(Judge, "prepare", lambda *given: counted(len(given[4].rule), prepare(*given)))
    monkeypatch.setattr(intake, "build_rows", lambda *given: counted(len(given[3]), build_rows(*given)))
    with site_with(tmp_path, [name]) as site:
        events = [event(n, n % key_count, *range(30)) for n in range(100)]
        site.driver.run(steps_of(site, events), lambda: work.append(0))
    assert 0 < max(work) <= 3 * buckets.STEP_MATCHES < sum(work)


def test_many_queues_or_many_remembered_alerts_make_a_large_batch_of_few_matches(tmp_path, monkeypatch):
    monkeypatch.setattr(intake, "AT_ONCE_MATCHES_MAX", 20)
    monkeypatch.setattr(planning, "AT_ONCE_ALERTS_MAX", 20)
    with site_with(tmp_path, ["keyed", "digest"]) as site:
        for events, size in [([event(0, 0, *range(15))], 30), ([event(1, 0)], 0)]:
            service, large_batches = site.driver.service, {}
            site.driver.run(
                service.recorder.keep(site.publication(events)),
                partial(large_batches.update, service.recorder._large_batches),
            )
            assert large_batches and site.alert_state.table.size == size


@pytest.mark.parametrize("limit", ["RECORD_SIZE_BYTES_MAX", "routing_bytes_max", "backlog_max"])
def test_what_cannot_fit_is_refused_before_any_row_is_built(tmp_path, monkeypatch, limit):
    quotas = OutboxQuotas(routing_bytes_max=2_000) if limit == "routing_bytes_max" else None
    with site_with(tmp_path, ["keyed"], quotas) as site:
        site.driver.create_queue("plain", backlog_max=5 if limit == "backlog_max" else 1_000)
        site.publish([event(99, 0, 20)])
        monkeypatch.setattr(intake, "build_rows", None)
        if limit.isupper():
            monkeypatch.setattr(intake, limit, 1_000)
        with pytest.raises(BusyError if limit == "backlog_max" else LimitError) as caught:
            site.driver.run(steps_of(site, LARGE_BATCH))
        assert caught.value.fields["limit_name"] == limit and site.alert_state.table.size == 1
        assert site.drain("plain") == site.drain("keyed") == [(99, 20)]


def test_large_texts_cost_only_their_owners_queue(tmp_path, monkeypatch):
    monkeypatch.setattr(intake, "PERSONAL_TEXT_BYTES_MAX", 5_000)
    with Site(tmp_path) as site:
        service = site.driver.service
        service.recorder.intake._rule_texts = lambda _, rows, __: [
            None,
            *((b"1" * (9 if row % 6 else 900), None) for row in rows),
        ]
        queues = []
        for owner in ("a", "b"):
            settings = QueueSettings(owners=(owner,), include=("metadata",), on_full="drop_oldest")
            define = partial(
                Definition, tenant="default", token="t", settings=settings, sole_owner=owner, is_bound=True
            )
            queues.append(service.create("", owner, define, bool))
        site.driver.until(lambda: queues[-1].is_open)
        site.driver.run(steps_of(site, LARGE_BATCH))
        assert [(queue.waiting_count, queue.dropped) for queue in queues] == [(0, 10), (10, 0)]


@pytest.mark.parametrize("name", QUEUES)
def test_any_full_queue_refuses_a_large_batch_before_it_is_built(tmp_path, monkeypatch, name):
    first = [event(n, n % 3, *range(12)) | {"j": n} for n in range(3)]
    second = [event(n, n % 7, *range(n % 9, 30)) | {"j": n % 5} for n in range(3, 20)]
    with site_with(tmp_path / "reference", [name]) as site:
        site.publish(first)
        site.publish(second)
        needed = site.driver.service.outbox.queues.named("default", name).waiting_count
    for backlog_max in (needed, needed // 2):
        with site_with(tmp_path / str(backlog_max), []) as site:
            site.driver.create_queue(name, backlog_max=backlog_max, **QUEUES[name])
            site.publish(first)
            if backlog_max < needed:
                monkeypatch.setattr(intake, "build_rows", None)
            with pytest.raises(BusyError) if backlog_max < needed else contextlib.nullcontext():
                site.driver.run(steps_of(site, second))


def test_a_large_batch_whose_events_do_not_fit_is_built_only_once(tmp_path, monkeypatch):
    events = [one | {"text": "x" * 2_000} for one in LARGE_BATCH]
    with site_with(tmp_path, ["plain"], OutboxQuotas(all_size_bytes_max=10_000)) as site:
        site.publish([event(0, 0, 0)])
        with monkeypatch.context() as patch:
            for _ in range(2):
                with pytest.raises(BusyError, match="full"):
                    site.driver.run(steps_of(site, events, "same"))
                patch.setattr(intake, "build_rows", None)
        site.drain("plain")
        site.driver.run(steps_of(site, events, "same"))
        assert site.drain("plain")


def test_the_chunks_of_a_failed_large_batch_are_deleted_once_the_disk_works(tmp_path, monkeypatch):
    write = outbox_store._write

    def failing(connection, jobs, *more):
        if not all(isinstance(job, outbox_store.AddChunks) for job in jobs):
            raise sqlite3.OperationalError("disk I/O error")
        return write(connection, jobs, *more)

    with site_with(tmp_path, ["plain"]) as site:
        with monkeypatch.context() as patch:
            patch.setattr(outbox_store, "_write", failing)
            with pytest.raises(StoreError):
                site.driver.run(steps_of(site, LARGE_BATCH))
            assert leftovers(site)
        site.driver.until(lambda: not leftovers(site))


def test_a_notification_that_clear_when_keeps_makes_no_room_for_a_large_batch(tmp_path, monkeypatch):
    with site_with(tmp_path, []) as site:
        site.driver.create_queue("q", key="k", digest_s=86_400, backlog_max=1)
        site.publish([event(0, 0, *range(30))])
        queue = site.driver.service.outbox.queues.named("default", "q")
        settings = replace(queue.defined.settings, backlog_max=queue.waiting_count)
        queue.definition = replace(queue.defined, settings=settings)
        site.driver.run(steps_of(site, [event(1, 0, *range(30))]))
        monkeypatch.setattr(intake, "build_rows", None)
        with pytest.raises(BusyError):
            site.driver.run(steps_of(site, [event(2, 0, *range(29)) | {"stays": [29]}]))
