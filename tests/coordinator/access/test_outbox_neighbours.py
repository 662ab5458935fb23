"""No owner or tenant takes the outbox, or a backlog quota, from the others."""

import contextlib
import random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from pubsub_cluster.base.errors import BusyError, LimitError, QuotaError
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.access.quotas import PublishQuotas
from pubsub_cluster.coordinator.queues.backlog.digest_room import Refused, needs_room
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader, StoredShare
from pubsub_cluster.protocol.queues import QueueSettings
from tests.support.outbox_driver import OutboxDriver
from tests.support.steps import finished

SIZE_BYTES = 10  # of one notification


def make(outbox, owner, on_full="drop_oldest", tenant="acme"):
    settings = QueueSettings(owners=owner and (owner,), on_full=on_full)
    own = {"sole_owner": owner, "is_bound": owner is not None}
    queue = outbox.make(
        "", f"q{outbox.queues.revision}", lambda n: Definition(n, tenant, "t", settings, **own)
    )
    queue.is_open = True
    return queue


def publish(outbox, queues, count=1, hidden_bytes=0):
    """Store `count` notifications for each queue, in two chunks; `hidden_bytes` count for no queue."""
    sizes = [SIZE_BYTES, (count - 1) * SIZE_BYTES + hidden_bytes]
    for queue in queues:
        if queue.refuses:
            outbox.usage.check_room(outbox.bounds, outbox.queues, queue, count, sum(sizes))
    shares = [StoredShare(queue.number, count, count * SIZE_BYTES, None) for queue in queues]
    outbox.committed(outbox.stage(RecordHeader(0, "p", "b", 7, shares, [1, count], sizes)).number)


def acknowledge(outbox, queue, skip=0):
    for share in list(queue.shares):
        for sequence in range(share.first + skip, share.last + 1):
            outbox.settle(queue, [sequence])


def quotas_of(outbox, **limits):
    return PublishQuotas(SimpleNamespace(quotas={"acme": limits}), outbox)


@pytest.mark.parametrize("limit", [{"durable_backlog": 200}, {"durable_bytes": 200 * SIZE_BYTES}])
@pytest.mark.parametrize("queue_count", [0, 1, 100])
def test_unread_personal_queues_drop_at_the_quota_and_cost_others_nothing(limit, queue_count):
    outbox = Outbox(OutboxQuotas())
    quotas, receiver = quotas_of(outbox, **limit), outbox.make(qualified("acme", "ann"), "phone")
    outbox.mark_bound(receiver)
    unread = [receiver, *(make(outbox, "ann") for _ in range(queue_count))]
    bob, shared = make(outbox, "bob"), make(outbox, None)
    publish(outbox, [bob, shared], 15)
    for _ in range(100):
        quotas.check("acme", 1, 0.0)
        assert quotas.usage("acme")["durable_backlog"] < 200 and not quotas.blocked_count()
        publish(outbox, unread, 3)
    assert all(queue.dropped + queue.waiting_count == 300 > queue.waiting_count for queue in unread)
    publish(outbox, [shared], 184)
    quotas.check("acme", 1, 0.0)
    assert bob.dropped == shared.dropped == 0
    publish(outbox, [shared])
    with pytest.raises(QuotaError):
        quotas.check("acme", 1, 0.0)
    assert quotas.blocked_count() == 1


@pytest.mark.parametrize("queue_count", [1, 2, 20])
def test_digests_that_share_a_quota_make_room_at_nine_tenths_of_it(queue_count):
    outbox = Outbox(OutboxQuotas())
    outbox.quotas_of = lambda _: {"durable_backlog": 1_000}
    queues = [make(outbox, None, "refuse") for _ in range(queue_count)]
    for added, expected in ((880, False), (40, True)):
        publish(outbox, queues, added // queue_count)
        assert needs_room(outbox, queues[0], 0, Refused(), 0.0) is expected


def test_a_receiver_stays_personal_after_a_restart(tmp_path):
    with OutboxDriver(tmp_path) as driver:
        driver.create("bob")
        driver._reply(driver.receivers.listen(b"c", "r", "ann", "mailer", None, is_bound=True))
    with OutboxDriver(tmp_path) as driver:
        assert [queue.is_personal for queue in driver.service.outbox.queues] == [False, True]


@pytest.mark.parametrize("limit", [{"all_size_bytes_max": 20_000}, {"shares_max": 2_000}])
@pytest.mark.parametrize("tenant", ["default", "big"])
def test_a_tenants_unread_queues_leave_room_for_other_tenants_and_its_own_consumers(limit, tenant):
    outbox = Outbox(OutboxQuotas(**limit))
    others = [make(outbox, "ann", on_full, "small") for on_full in ("refuse", "drop_oldest")]
    healthy, *unread = [make(outbox, f"team{n}", "refuse", tenant) for n in range(21)]
    for queue in unread * 110:
        with contextlib.suppress(BusyError):
            publish(outbox, [queue])
    assert 1_590 <= sum(queue.waiting_count for queue in unread) <= 1_610
    for queue in others * 150:
        publish(outbox, [queue])
        publish(outbox, [healthy])
        acknowledge(outbox, healthy)
    assert not outbox.dropped.total()


@pytest.mark.parametrize("limit", [{"all_size_bytes_max": 5_000}, {"shares_max": 100}])
def test_an_owner_who_fills_the_outbox_neither_blocks_nor_pushes_out_the_others(limit):
    outbox = Outbox(OutboxQuotas(**limit))
    digest, orders = make(outbox, "bob"), make(outbox, None, "refuse")
    unread = [make(outbox, "ann") for _ in range(30)]
    publish(outbox, [digest, orders, *unread], 5)
    for queue in unread * 10:
        publish(outbox, [queue], hidden_bytes=90)
    publish(outbox, [orders], 20)
    assert all(queue.dropped for queue in unread) and not digest.dropped


@pytest.mark.parametrize(("tenant", "allowed"), [("default", 80), ("acme", 64)])
def test_a_bound_account_cannot_use_up_the_queues(tenant, allowed):
    outbox = Outbox(OutboxQuotas(queues_max=100))
    with pytest.raises(LimitError, match="of this owner"):
        for _ in range(100):
            outbox.bounds.check_owner_share(outbox.queues, qualified(tenant, "ann"), is_named=True)
            make(outbox, "ann", tenant=tenant)
    assert allowed - 1 <= len(outbox.queues) <= allowed
    outbox.bounds.check_owner_share(outbox.queues, qualified(tenant, "bob"), is_named=True)
    make(outbox, "bob", tenant=tenant)


@pytest.mark.parametrize("seed", range(5))
def test_running_totals_equal_a_recount(seed):
    draw, outbox = random.Random(seed), Outbox(OutboxQuotas(all_size_bytes_max=1_500))
    quotas, modes = quotas_of(outbox, durable_backlog=60, durable_bytes=700), ["refuse", "drop_oldest"]
    for _ in range(400):
        while len(outbox.queues) < 6:
            make(outbox, draw.choice(["ann", "bob", None]), draw.choice(modes))
        queue, *others = draw.sample(list(outbox.queues), draw.randint(1, 3))
        match draw.randrange(10):
            case 0:
                settings = replace(queue.defined.settings, on_full=draw.choice(modes))
                outbox.redefine(queue, replace(queue.defined, settings=settings))
                finished(outbox.apply_limits(queue))
            case 1:
                outbox.forget(queue)
            case 2 | 3 | 4:
                acknowledge(outbox, queue, skip=draw.randrange(2))
                outbox.checkpoint()
            case _:
                with contextlib.suppress(BusyError, QuotaError):
                    quotas.check("acme", 1, 0.0)
                    publish(outbox, [queue, *others], draw.randint(2, 9))
        for is_personal in True, False:
            own = [one for one in outbox.queues if one.is_personal == is_personal]
            refusing, backlog = (
                [one for one in own if one.refuses],
                outbox.queues.backlog_of("acme", is_personal),
            )
            pinned = {share.record for one in refusing for share in one.shares}
            assert backlog.count == sum(one.held_count for one in own)
            assert backlog.size_bytes == sum(one.size_bytes for one in own)
            assert backlog.refusing_bytes == sum(one.size_bytes for one in refusing)
            assert backlog.refusing_shares == sum(len(one.shares) for one in refusing)
            assert backlog.pinned_bytes == sum(sum(record.chunk_sizes) for record in pinned)
            assert {one for one in own if one.shares} <= set(backlog.holders) <= set(own)
        assert outbox.usage.pinned_bytes == backlog.pinned_bytes
