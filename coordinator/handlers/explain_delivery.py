"""Adds to the decision of `explain` what becomes of a notification: digests, retries and obstacles."""

import time
from datetime import datetime
from itertools import compress
from zoneinfo import ZoneInfo

from pubsub_cluster.alerts.transitions import Now
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.digest_times import next_local_time
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import DEAD
from pubsub_cluster.coordinator.queues.consuming.gathering import Gathering
from pubsub_cluster.coordinator.queues.consuming.searches import Search, digest_due_s
from pubsub_cluster.coordinator.queues.deduplication.rehearsal import Forecast
from pubsub_cluster.coordinator.queues.problems import HOLDING_UP, lack_of_consumer, problems_of
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import RECEIVE_MAX, Waiting
from pubsub_cluster.protocol.replies import QueueOutcomeName

DEAD_READ_MAX = 1_000
DATES_US = range(-(10**16), 10**17)  # within what `datetime` can hold
_MAY_WAIT = "new", "already_reported", "cooldown", "not_taken"  # the last one after a move
_NOTIFIES = "new", "waiting", "cleared"


def delivery_of(
    durable: DurableService, queue: Queue, matched: Matched, row: int, forecast: Forecast, now: Now
) -> Steps[Forecast]:
    """Return a queue's forecast about a catalogue row, given what the queue holds and how it delivers."""
    if forecast.outcome in _MAY_WAIT and queue.defined.settings.key and queue.waiting_count:
        forecast = yield from _with_earlier(durable, queue, matched, row, forecast, now)
    forecast = yield from _with_digest(durable, queue, _owner_of(matched, row), forecast, now)
    return (yield from _with_obstacles(durable, queue, matched, row, forecast, now))


def _with_earlier(
    durable: DurableService, queue: Queue, matched: Matched, row: int, forecast: Forecast, now: Now
) -> Steps[Forecast]:
    """Say so if the key's earlier notification has not been delivered, and how its attempts went."""
    leases, owner = durable.consumers.of(queue).leases, _owner_of(matched, row)
    if forecast.outcome == "new" and not queue.defined.settings.is_digest:
        return forecast
    search = Search(leases, durable.cache, "waiting", Waiting(max=RECEIVE_MAX, owner=owner))
    yield from search.run()
    latest = yield from _latest_about(durable, queue, matched, row, search.listed)
    if latest is None or queue.deliverable(latest) is None:
        return forecast
    if forecast.outcome == "new" and not queue.state(latest):
        return forecast._replace(is_waiting=True)
    left_s = max((leases.lanes.due_s_of(owner, search.listed) or 0.0) - time.monotonic(), 0.0)
    held_up_by = ("retrying",) if leases.lanes.retry_of(owner, time.monotonic()) else ()
    forecast = forecast._replace(detail=_attempts(queue, latest), is_waiting=True, held_up_by=held_up_by)
    if forecast.outcome == "cooldown":
        return forecast._replace(detail=f"; the last notification is not delivered yet{forecast.detail}")
    until_us = now.at_us + round(left_s * 1e6)
    return forecast._replace(
        outcome="waiting",
        until_us=round(until_us, -6) if left_s > 1 else until_us,  # or 08:00 may show as 07:59:59
        waits_for="digest" if forecast.outcome == "new" else "delivery",
        found_us=None,
    )


def _with_obstacles(
    durable: DurableService, queue: Queue, matched: Matched, row: int, forecast: Forecast, now: Now
) -> Steps[Forecast]:
    """Add what keeps the subscription's notifications from its owner, although the rule matches."""
    if queue not in durable.outbox.queues:
        return forecast
    leases, now_s = durable.consumers.of(queue).leases, time.monotonic()
    problems, found = problems_of(durable, queue, now_s), dict[str, str]()
    if forecast.outcome in _NOTIFIES or forecast.is_waiting:
        if forecast.outcome == "new":
            problems |= lack_of_consumer(durable, queue, now_s)
        found = {code: problems[code] for code in HOLDING_UP if code in problems}
        if not forecast.held_up_by and (retry := leases.lanes.retry_of(_owner_of(matched, row), now_s)):
            at = shown_time(queue, now.at_us + round(retry[1] * 1e6))
            found["retrying"] = (
                f"an earlier one of this owner is tried again at {at}{_attempts(queue, retry[0])}"
            )
        if forecast.held_up_by or "retrying" in found:  # the owner's own error says more
            found.pop("failing", None)
    elif forecast.outcome == "not_taken" and queue.refuses and "full" in problems:
        found = {"full": f"but {problems['full']}"}  # the same batch may have one for another owner
    if queue.dead_count and forecast.outcome in (*_NOTIFIES, "already_reported", "cooldown", "dead_letter"):
        after = 0 if queue.dead_count <= DEAD_READ_MAX else max(queue.kept - DEAD_READ_MAX, 0)
        dead = yield from leases.dead_letters(after, DEAD_READ_MAX)
        if (latest := (yield from _latest_about(durable, queue, matched, row, dead))) is not None:
            about = "this key" if queue.defined.settings.key else "this subscription"
            said = "" if forecast.outcome == "dead_letter" else f"{about} has an earlier dead letter; "
            found["dead_letter"] = said + _attempts(queue, latest).removeprefix("; ")
        elif len(dead) < queue.dead_count:
            forecast = forecast._replace(
                detail=f"{forecast.detail}; not all of the dead letters were searched"
            )
    detail = "".join([forecast.detail, *(f"; {text}" for text in found.values())])
    return forecast._replace(detail=detail, held_up_by=(*found, *forecast.held_up_by))


def _latest_about(
    durable: DurableService, queue: Queue, matched: Matched, row: int, sequences: list[int]
) -> Steps[int | None]:
    """Return the last of some notifications that is for a subscription, and has the event's key, if any."""
    listing = Gathering(durable.consumers.of(queue).leases, None, sequences, needs_rows=True)
    yield from listing.read(durable.cache, None)
    events, key = listing.events_of(matched.catalogue.columns.handle.item(row)), queue.defined.settings.key
    if not events or key is None:
        return max(events, default=None)
    assert durable.rules is not None
    keys = durable.rules.keys(list(events.values()), key)[: len(events)]
    return max(compress(events, keys == (yield from matched.keys_of(key))), default=None)


def _owner_of(matched: Matched, row: int) -> str:
    return unqualified(matched.catalogue.owner_name(matched.catalogue.columns.owner.item(row)))


def _attempts(queue: Queue, sequence: int) -> str:
    share = queue.shares.find(sequence)
    error = share and (share.errors or {}).get(sequence)
    return f"; attempts so far: {queue.state(sequence) & ~DEAD}" + (
        f"; last error: {error!r}" if error else ""
    )


def _with_digest(
    durable: DurableService, queue: Queue, owner: str, forecast: Forecast, now: Now
) -> Steps[Forecast]:
    """Add when the owner's digest is due, if the forecast has a notification for one."""
    settings = queue.defined.settings
    if not settings.is_digest or forecast.outcome not in ("new", "cleared"):
        return forecast
    now_us = now.at_us if now.at_us in DATES_US else time.time_ns() // 1_000
    if settings.digest_at is None:
        until_us = now_us + round(settings.digest_s * 1e6)
    else:
        until_us = round(next_local_time(settings.digest_at, settings.time_zone, now_us // 10**6) * 1e6)
    due_s = yield from digest_due_s(durable.consumers.of(queue).leases, durable.cache, owner)
    if due_s is not None:  # it joins earlier notifications
        if (left_s := due_s - time.monotonic()) <= 0:
            until_us = now_us
        elif not durable.timers.is_injected:  # whose time does not pass with the monotonic one
            until_us = round(time.time() + left_s) * 10**6
    outcome: QueueOutcomeName = "waiting" if forecast.outcome == "new" else "cleared"
    return forecast._replace(outcome=outcome, until_us=until_us, waits_for="digest")


def shown_time(queue: Queue, time_us: int | None) -> str:
    """Return an instant as text, in a queue's time zone."""
    if time_us is None or time_us not in DATES_US:  # an injected clock has none before the first publication
        return "an unknown time"
    local = datetime.fromtimestamp(time_us // 10**6, ZoneInfo(queue.defined.settings.time_zone))
    return f"{local:%a %Y-%m-%d %H:%M:%S %Z}"
