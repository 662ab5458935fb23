"""Finds what is wrong with a named queue, for its description, the health status and `explain`."""

from collections.abc import Iterator

from pubsub_cluster.coordinator.queues.backlog.digest_room import exceeds_limit, exceeds_quota, is_filling
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.health.status import OVERDUE_S, RECENT_S

HOLDING_UP = ("suspended", "full", "failing", "no_consumer")
"""The problems that keep a notification from its owner."""


def problems_of(durable: DurableService, queue: Queue, now_s: float) -> dict[str, str]:
    """Return a sentence for each of a queue's problems, by its code. The worst come first."""
    return dict(_delivery_problems(durable, queue, now_s)) | dict(_feed_problems(durable, queue))


def _delivery_problems(durable: DurableService, queue: Queue, now_s: float) -> Iterator[tuple[str, str]]:
    if queue.defined.suspension:
        yield "suspended", f"the queue is suspended: {queue.defined.suspension}"
    if fullness := _fullness(durable, queue, now_s):
        yield "full", fullness
    if failure := _failure(durable, queue, now_s):
        yield "failing", failure
    if (late_s := overdue_s(durable, queue, now_s)) is not None:
        if late_s >= 0:
            yield from lack_of_consumer(durable, queue, now_s).items()
        if late_s > OVERDUE_S:
            yield "overdue", "a notification is overdue by more than an hour"
        if is_filling(durable.outbox, queue):
            yield "digests_filling", "the queue is nearly full, so its digests may go out early"
    if queue.dead_count:
        yield "dead_letters", f"the queue has dead letters: {queue.dead_count:,}"


def lack_of_consumer(durable: DurableService, queue: Queue, now_s: float) -> dict[str, str]:
    """Return the problem that a queue has, or gets with its next due notification, if nobody reads it."""
    if queue.defined.settings.webhook or durable.consumers.of(queue).consumer_count(now_s):
        return {}
    return {"no_consumer": "no consumer has read the queue in the last minute"}


def _feed_problems(durable: DurableService, queue: Queue) -> Iterator[tuple[str, str]]:
    if durable.alert_state.lacks_keys(queue):
        yield "keys_missing", "most matches lack the queue's key"
    if (order := durable.alert_state.order_health(queue)).lacks_order:
        yield "order_missing", "most events lack a usable value to order them by"
    if order.is_mostly_late:
        yield "mostly_late", "most events are late or repeat their time"
    if durable.silence.is_in_outage(queue.number):
        yield "in_outage", "the feed is down, so no silence is counted"


def oldest_age_s(durable: DurableService, queue: Queue, now_s: float) -> float | None:
    """Return for how long a queue's oldest notification has waited, if it has one."""
    queued_s = durable.consumers.of(queue).leases.ages.oldest_s()
    return None if queued_s is None else round(max(0.0, now_s - queued_s), 3)


def overdue_s(durable: DurableService, queue: Queue, now_s: float) -> float | None:
    """Return for how long the oldest notification has been due; negative while its digest holds it."""
    if queue.waiting_count <= queue.dead_count:
        return None
    queued_s = now_s - (oldest_age_s(durable, queue, now_s) or 0.0)
    return now_s - durable.outbox.digest_clock.due_s(queue.defined.settings, queued_s)


def _fullness(durable: DurableService, queue: Queue, now_s: float) -> str | None:
    outbox, refused = durable.outbox, durable.consumers.of(queue).last_refused
    if not queue.is_personal and exceeds_quota(outbox, queue, 1, 1):
        return "the tenant's backlog has reached its quota, so publications are refused"
    if not queue.refuses:
        is_full = queue.held_count >= outbox.bounds.count_max(queue)
        return "the queue is full, and drops its oldest notifications" if is_full else None
    # There may be room for one notification, but not for the batch that a publisher keeps retrying.
    count, size_bytes = refused[:2] if now_s - refused.at_s < RECENT_S else (1, 0)
    if exceeds_limit(outbox, queue, count, size_bytes, 0):
        return "the queue is full, so a batch with a notification for it is refused, and notifies nobody"
    return None


def _failure(durable: DurableService, queue: Queue, now_s: float) -> str | None:
    consumed = durable.consumers.of(queue)
    if not (consumed.failures_in_a_row and consumed.last_error and queue.waiting_count > queue.dead_count):
        return None
    # Retries can be hours apart, so an old failure counts while what has failed may still be waiting.
    if now_s - consumed.failed_at_s > max(RECENT_S, oldest_age_s(durable, queue, now_s) or 0.0):
        return None
    message = consumed.last_error["message"]
    return None if message == queue.defined.suspension else f"the queue's last delivery failed: {message}"
