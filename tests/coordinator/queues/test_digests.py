"""A digest's room, size and age follow what waits in it, and retesting it takes turns."""

import random
import sqlite3
from contextlib import closing

import pytest

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.figures import queue_status
from pubsub_cluster.protocol.queues import Receive
from tests.support.keyed_site import Site, event

pytestmark = pytest.mark.long

DAY_S = 86_400


def status(site):
    return queue_status(site.driver.service, None, site.driver._now_s)


def queue_of(site):
    return site.driver.service.outbox.queues.named("default", "q")


@pytest.mark.parametrize(
    ("settings", "bounds", "quotas"),
    [
        ({"backlog_max": 40}, {}, {}),
        ({}, {"shares_max": 50}, {}),
        ({}, {"all_size_bytes_max": 5_000}, {}),
        ({}, {}, {"durable_backlog": 40}),
        ({}, {}, {"durable_bytes": 2_500}),
    ],
)
def test_a_filling_digest_warns_and_then_hands_out_the_oldest(tmp_path, settings, bounds, quotas):
    with Site(tmp_path, OutboxQuotas(**bounds)) as site:
        site.driver.service.outbox.quotas_of = lambda _: quotas
        site.driver.create_queue("q", digest_s=DAY_S, **settings)
        found, warnings = [], []
        for n in range(70):
            site.publish([event(n, n, n % 6)])
            found += (early := site.drain("q"))
            assert len(early) in (0, *range(4, 20)), "one or two whole digests"
            warnings += [] if found else [status(site)["digests_filling"]]
        assert found[0] == (0, 0) and not any(warnings[:25]) and all(warnings[-3:])
        site.driver._now_s += DAY_S
        assert sorted(found + site.drain("q")) == [(n, n % 6) for n in range(70)]


def test_a_digest_makes_room_for_a_refused_batch_and_retries_what_it_hands_out(tmp_path):
    with Site(tmp_path) as site:
        site.driver.create_queue("q", digest_s=DAY_S, backlog_max=60)
        site.publish([event(n, n, n % 6) for n in range(30)])
        large = [event(n, n, 5) for n in range(30, 65)]
        with pytest.raises(BusyError):
            site.publish(large)
        site.driver.settle("q", "nack", site.driver.lease("q"))
        site.driver._now_s += 60
        assert len(site.drain("q")) == 10
        site.publish(large)


@pytest.mark.parametrize(("busy_count", "is_damaged"), [(20, False), (100, False), (20, True)])
def test_the_size_follows_what_waits(tmp_path, busy_count, is_damaged):
    draw, latest = random.Random(busy_count), {}
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=DAY_S)
        for turn in range(12):
            keys = draw.sample([*range(busy_count), 1_000 + turn], busy_count + 1)
            latest |= {key: 10_000 * turn + key for key in keys}
            site.publish([event(latest[key], key, 0) | {"text": "x" * 200} for key in keys])
        service = site.driver.service
        site.driver.until(
            lambda: not (service._is_checkpointing or service._thinning or service.outbox._sparse)
        )
        sizes = queue_of(site).size_bytes, service.outbox.usage.size_bytes
        assert max(sizes) < 400 * len(latest)
        site.restart()
        assert (queue_of(site).size_bytes, site.driver.service.outbox.usage.size_bytes) == sizes
    with closing(sqlite3.connect(site.driver.store.path)) as connection, connection:
        bodies = "SELECT body FROM records UNION ALL SELECT value FROM chunks"
        assert sum(len(body) for (body,) in connection.execute(bodies)) == sizes[1]
        if is_damaged:  # nothing says any more that the blanks are settled
            connection.executescript("DELETE FROM progress; DELETE FROM withdrawals")
    with Site(tmp_path) as site:
        site.driver._now_s += DAY_S
        assert site.drain("q") == sorted((n, 0) for n in latest.values())
        assert not queue_of(site).waiting_count


@pytest.mark.parametrize("seed", range(4))
def test_the_age_counts_from_the_first_notification_of_what_waits(tmp_path, seed):
    draw, since_s = random.Random(seed), {}
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=DAY_S)
        queue = queue_of(site)
        for n in range(40):
            events = [event(n, key, *[0] * (draw.random() < 0.8)) for key in draw.sample(range(5), 2)]
            site.publish(events)
            for one in events:
                if one["rows"]:
                    since_s.setdefault(one["k"], list(queue.shares)[-1].record.queued_s)
                else:
                    since_s.pop(one["k"], None)
            expected = pytest.approx(min(since_s.values(), default=None), abs=1e-6)
            assert site.driver.service.consumers.of(queue).leases.ages.oldest_s() == expected


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_retest_takes_turns_during_which_the_lease_does_not_run(tmp_path, is_deleted):
    answers = []

    def stale(*_):
        yield lambda: answers
        return []

    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1e-3)
        site.publish([event(n, n, 0) for n in range(20)])
        site.stale = stale
        served, replies, now_s = site.driver.service.consumers, site.driver._leases, site.driver._now_s
        leases = served.of(queue_of(site)).leases
        served.receive(leases.queue, b"c", "r", Receive(lease_s=1), now_s)
        for _ in range(8):
            served.tick(now_s + DAY_S)
            served.work(now_s)
        assert not replies and leases.leased_count == 20
        if is_deleted:
            site.driver.service.delete(leases.queue, answers.append)
        else:
            answers.append(None)
        site.driver.until(lambda: replies or site.driver._pushes)
        assert [one.header["sequences"] for one in replies] == [list(range(1, 21))] * (not is_deleted)
        assert ["error" in one for one in site.driver._pushes] == [True] * is_deleted
        served.tick(now_s + DAY_S)
        assert is_deleted or not (leases.leased_count or served.busy)


@pytest.mark.parametrize("rows", [(0, 6), (6,)])
def test_a_cooldown_holds_back_no_match_after_its_notification_has_failed(tmp_path, rows):
    """Rows 0 and 6 have one owner. Row 0's match ends during a lease that fails, but its cooldown runs."""
    with Site(tmp_path) as site:
        site.driver.create_queue("q", key="k", digest_s=1e-3, cooldown_s=9)
        site.publish([event(0, 0, 0, 6)])
        items = site.driver.lease("q")
        site.publish([event(1, 0, 6)])
        site.driver.settle("q", "release", items)
        site.publish([event(2, 0, *rows)])
        site.publish([event(3, 0, 0, 6)])
        assert set(site.drain("q")) == {(3, 0), (3, 6)}
