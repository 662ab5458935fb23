"""Describes named queues for ``queue get``, ``queue list`` and ``status``. No secret appears here."""

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.digest_room import exceeds_limit, exceeds_quota
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.deduplication.alert_state import FIGURES
from pubsub_cluster.coordinator.queues.problems import oldest_age_s, overdue_s, problems_of
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.health.status import QUEUE_PROBLEMS

SHOWN_MAX = 100
_NONE: Counter[str] = Counter()
FAILURES_IN_A_ROW = 3  # a single notification gets there after half a minute, so a target may restart


def describe(
    durable: DurableService, queue: Queue, now_s: float, with_owners: bool = False
) -> dict[str, Any]:
    """Return a queue's settings and figures."""
    consumed, settings = durable.consumers.of(queue), msgspec.structs.asdict(queue.defined.settings)
    if (webhook := settings["webhook"]) is not None:
        hidden = {"url": webhook.origin, "headers": sorted(webhook.headers)}
        settings["webhook"] = msgspec.structs.asdict(webhook) | hidden
    if not with_owners:
        owners = settings.pop("owners")
        settings["owner_count"] = None if owners is None else len(owners)
    return {
        "tenant": queue.tenant,
        "name": queue.name,
        **settings,
        "suspended": queue.defined.suspension,
        "problems": problems_of(durable, queue, now_s),
        "in_outage": durable.silence.is_in_outage(queue.number),
        "backlog": queue.waiting_count - queue.dead_count,
        "leased": consumed.leases.leased_count,
        "dead_letters": queue.dead_count,
        "size_bytes": queue.size_bytes,
        "oldest_age_s": oldest_age_s(durable, queue, now_s),
        "consumers": consumed.consumer_count(now_s),
        "dropped": queue.dropped,
        **consumed.totals(),
        "refused": consumed.refused,
        **{name: durable.alert_state.figures.get(queue.number, _NONE)[name] for name in FIGURES},
        "remembered": durable.alert_state.table.counts[queue.number],
        "pending_bytes": durable.alert_state.table.pending_bytes[queue.number],
        "queued_per_s": round(consumed.queued.per_s(now_s), 2),
        "acknowledged_per_s": round(consumed.acknowledged.per_s(now_s), 2),
        "last_error": consumed.last_error,
    }


def queue_status(durable: DurableService, tenant: str | None, now_s: float) -> dict[str, Any]:
    """Return the totals of one tenant's named queues or of all, and the troubled and largest of them."""
    chosen = durable.outbox.queues if tenant is None else durable.outbox.queues.of_tenant(tenant)
    queues = [one for one in chosen if one.is_open and one.definition is not None]
    waiting = [one for one in queues if one.waiting_count > one.dead_count]
    problems = {one: problems_of(durable, one, now_s) for one in queues}
    problem_counts = Counter(code for found in problems.values() for code in found)
    filtered = [one for name, one in durable.alert_state.totals.items() if tenant in (None, name)]
    named = QUEUE_PROBLEMS.keys() | {"suspended", "overdue"}  # by the health status, from this list
    largest = heapq.nlargest(
        SHOWN_MAX, queues, lambda one: (not named.isdisjoint(problems[one]), one.waiting_count)
    )
    consumed = [durable.consumers.of(one) for one in queues]
    # Deleted queues count too: a total that falls would look like a restart to Prometheus.
    totals = [one for name, one in durable.consumers.removed_totals.items() if tenant in (None, name)]
    counts = [*totals, *(one.totals() for one in consumed)]
    endangered = list(at_risk(durable, chosen))
    return {
        "count": len(queues),
        "suspended": sum(one.defined.suspension is not None for one in queues),
        "catching_up": sum(one.defined.is_catching_up for one in queues),
        "leased": sum(one.leases.leased_count for one in consumed),
        "consumers": sum(one.consumer_count(now_s) for one in consumed),
        "size_bytes": sum(one.size_bytes for one in queues),
        **{key: sum(one[key] for one in counts) for key in ("queued", "delivered", "acknowledged", "failed")},
        "backlog": sum(one.waiting_count - one.dead_count for one in queues),
        "dead_letters": sum(one.dead_count for one in queues),
        "dropped": sum(one.dropped for one in queues),
        "refused": durable.recorder.refused.total() if tenant is None else durable.recorder.refused[tenant],
        **{name: sum(one[name] for one in filtered) for name in FIGURES},
        "remembered": sum(durable.alert_state.table.counts[one.number] for one in queues),
        "pending_bytes": sum(durable.alert_state.table.pending_bytes[one.number] for one in queues),
        "oldest_age_s": max((oldest_age_s(durable, one, now_s) or 0.0 for one in waiting), default=None),
        "overdue_s": round(max([0.0, *(overdue_s(durable, one, now_s) or 0.0 for one in waiting)]), 3),
        "at_risk_count": len(endangered),
        "at_risk": endangered[:SHOWN_MAX],
        "remembered_filling": int(durable.alert_state.is_filling),
        "disk_filling": int(durable.is_disk_filling()),
        **{code: problem_counts[code] for code in QUEUE_PROBLEMS},
        "queues": [describe(durable, one, now_s) for one in largest],
    }


def at_risk(durable: DurableService, queues: Iterable[Queue]) -> Iterator[dict[str, Any]]:
    """Yield the queues and durable receivers that will soon refuse publishers, for the health status.

    Each has its name and the reason. Only a receiver has an ``owner``.
    """
    for queue in queues:
        if queue.waiting_count and not queue.is_personal and (reason := _reason(durable, queue)):
            owner = unqualified(queue.owner) if queue.owner else None
            yield {"tenant": queue.tenant, "name": queue.name, "owner": owner, "reason": reason}


def _reason(durable: DurableService, queue: Queue) -> str | None:
    if queue.refuses and (defined := queue.definition) is not None:
        if defined.suspended:
            return "suspended"
        if defined.settings.webhook and durable.consumers.of(queue).failures_in_a_row >= FAILURES_IN_A_ROW:
            return "failing"
        if defined.settings.is_digest:  # it is meant to hold a period; `digest_room` watches it
            return None
    outbox, held = durable.outbox, (queue.held_count, queue.size_bytes)
    if queue.refuses and exceeds_limit(outbox, queue, *held, len(queue.shares)):
        return "half_full"
    return "half_full" if exceeds_quota(outbox, queue, *held) else None
