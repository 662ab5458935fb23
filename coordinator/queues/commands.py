"""The work of the requests that go through a queue: listing, skipping, discarding, replaying and erasing.

Their handlers check rights, and reply once a change is stored.
"""

import time
from collections.abc import Callable, Sequence
from typing import Any

from pubsub_cluster.base.tenants import tenant_of, unqualified
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.consuming.erasure import erase_some
from pubsub_cluster.coordinator.queues.consuming.searches import Search
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.coordinator.queues.deduplication.open_alarms import AlarmListing
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import SearchAction, Waiting
from pubsub_cluster.protocol.replies import Erased

ERASURE_S_MAX = 1.0  # of one request; then the client asks for the rest
AT_ONCE_ALERTS_MAX = 20_000  # in a larger alert state, many erasures share a later pass
Place = Sequence[int]
"""A queue's number, the last sequence that has been looked at, and the last to look at."""


def asks_only_for_end(action: SearchAction, options: Waiting) -> bool:
    """Return whether a request changes nothing, and only wants to know a queue's last sequence."""
    return action == "skip" and not options.sequences


def search(durable: DurableService, queue: Queue, action: SearchAction, options: Waiting) -> Steps[Search]:
    """List, skip or discard waiting notifications, and return the finished search."""
    if options.through is None and (action == "discard" or asks_only_for_end(action, options)):
        yield from _await_arrivals(durable, queue.tenant)
    if action == "discard" and queue.filters:  # the owner may have left
        durable.expiry.request()
    found = Search(durable.consumers.of(queue).leases, durable.cache, action, options)
    try:
        yield from found.run()
    finally:
        if found.count and queue in durable.outbox.queues:
            durable.wake(queue)
    return found


def open_alarms(durable: DurableService, queue: Queue, options: Waiting) -> Steps[dict[str, Any]]:
    """Return a page of a queue's open alarms."""
    assert durable.rules is not None
    listing = AlarmListing(queue, options, durable.alert_state, durable.rules)
    return listing.run(durable.runner, durable.recorder.earlier_have_ended)


def change_dead(
    durable: DurableService, queue: Queue, is_replay: bool, sequences: Sequence[int] | None
) -> Steps[int]:
    """Replay or purge some dead letters, or all; return how many."""
    leases = durable.consumers.of(queue).leases
    count = yield from (leases.replay if is_replay else leases.purge)(sequences)
    durable.wake(queue)
    return count


def erase(
    durable: DurableService,
    feed: WebhookFeed,
    owner: str,
    after: Place | None,
    leave: Callable[[Queue], Steps[bool]],
) -> Steps[Erased]:
    """Remove all that a tenant's queues have of a qualified owner, or a request's worth of it.

    `leave` takes the owner out of a queue that names them, and says whether it could.
    """
    queues, tenant, name = durable.outbox.queues, tenant_of(owner), unqualified(owner)
    if after is None:
        yield from _await_arrivals(durable, tenant)
    result = Erased(notifications=0, queues_kept=[], next=None)
    first, *rest = after or (0, 0, 0)
    end_s = time.monotonic() + ERASURE_S_MAX
    named = [one for one in queues.of_tenant(tenant) if one.definition and one.waiting_count]
    named.sort(key=lambda one: one.number)
    for queue in [one for one in named if one.number >= first and one.defined.sole_owner in (None, name)]:
        sequence, through = rest if queue.number == first else (0, queue.kept)
        while sequence < through and queue in queues:
            leases, before = durable.consumers.of(queue).leases, sequence
            count, sequence = yield from erase_some(leases, durable.cache, name, sequence, through)
            result["notifications"] += count
            if sequence > before:
                if time.monotonic() >= end_s:
                    result["next"] = [queue.number, sequence, through]
                    return result
                yield None
    yield from [feed.recall(leases, name) for leases in durable.consumers.leasing_to(tenant, name)]
    for queue in queues.naming(owner):
        if queue.definition is None:
            if not (queue.is_open and queue in queues):
                continue
            result["notifications"] += queue.waiting_count
        has_left = yield from leave(queue)
        if not has_left:
            result["queues_kept"].append(queue.name)
    if durable.alert_state.table.size > AT_ONCE_ALERTS_MAX:
        durable.expiry.request()
    elif durable.alert_state.table.size:
        yield from durable.expiry.delete_all()
    if not (have_replied := durable.runner.have_ended("receive", tenant))():
        yield have_replied  # they may have read the owner's notifications already
    return result


def _await_arrivals(durable: DurableService, tenant: str) -> Steps[None]:
    """Wait for what is about to enter a tenant's queues, which would otherwise refill them."""
    yield durable.accepted_are_answered(tenant)
    if durable.sweep is not None:
        yield from durable.sweep.catch_up(tenant)
    yield durable.timers.have_reported(tenant)  # second, because a timer also waits for those batches
