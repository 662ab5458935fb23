"""The `explain` request: what each named queue would do with an event, for one subscription."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import chain, compress, islice
from zoneinfo import ZoneInfo

import numpy as np

from pubsub_cluster.alerts.transitions import Now
from pubsub_cluster.base.errors import EventError, ProtocolError
from pubsub_cluster.base.limits import INT64_MIN, Limits
from pubsub_cluster.base.tenants import Scope, unqualified
from pubsub_cluster.coordinator.handlers.queues import is_visible
from pubsub_cluster.coordinator.queues.backlog.digest_times import next_local_time
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.queues.consuming.gathering import Gathering
from pubsub_cluster.coordinator.queues.consuming.searches import Search, digest_due_s
from pubsub_cluster.coordinator.queues.deduplication.rehearsal import Subject, Verdict, rehearse
from pubsub_cluster.coordinator.queues.deduplication.watched import read_watched
from pubsub_cluster.coordinator.queues.routing.endings import NO_ROW
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.subscriptions.rule_facts import RuleFacts
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Buffer, Payload, check_payload, decode_payload
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.batch.previous import documents_with_previous
from pubsub_cluster.protocol.queues import RECEIVE_MAX, Waiting
from pubsub_cluster.protocol.replies import Explained, QueueOutcome, WaitsFor

TAKING_MAX, NOT_TAKING_MAX = 100, 10
SEARCHED_MAX = 10_000  # for the latter, among a tenant's queues and receivers
NO_QUEUES: Explained = {"queues": None, "queues_omitted": 0}
_DATES_US = range(-(10**16), 10**17)  # within what `datetime` can hold
_MAY_WAIT = "new", "already_reported", "cooldown", "not_taken"  # the last one after a move
_TEXTS = {
    ("not_taken", None): "not taken: the queue is for other owners, or the subscription names another",
    ("paused", None): "nothing, as the subscription is paused or outside its validity",
    ("not_new", None): "not new: the key is older than the subscription, or its owner has heard of it",
    ("waiting", "delivery"): "waiting to be delivered, from {} on",
    ("no_match", None): "nothing, as there is no match",
    ("no_key", None): "ignored: the event lacks the queue's key",
    ("late", None): "late: its key has had a newer event",
    ("new", None): "new",
    ("waiting", "digest"): "waiting in the digest until {}",
    ("waiting", "hold"): "waiting until {}, if it still matches then",
    ("waiting", "cooldown"): "waiting until the cooldown ends at {}, if it still matches then",
    ("waiting", "silence"): "waiting until {}, and reported if its key stays silent",
    ("already_reported", None): "already reported",
    ("cooldown", None): "in a cooldown until {}",
    ("dead_letter", None): "already reported, but that notification is a dead letter",
    ("cleared", None): "cleared: the owner is told that the alarm is over",
    ("cleared", "digest"): "cleared: the owner is told in the digest at {}",
    ("withdrawn", None): "withdrawn: what was waiting will not be sent",
}


def read_event(buffers: Sequence[Buffer], schema: Schema, limits: Limits) -> Payload:
    """Return the event of a request; raises the error that its publication would get."""
    if len(buffers) != 1:
        raise ProtocolError("`explain` needs one buffer, with the event", seen=len(buffers), limit=1)
    document = bytes(buffers[0])
    event = payload_from_documents("json" if document.lstrip()[:1] == b"{" else "msgpack", [document])
    check_payload(event.header, event.buffers, limits)
    if refused := decode_payload(event.header, event.buffers, schema, limits).refused:
        raise refused.pop(0)
    return event


def time_of(durable: DurableService, at_us: int | None) -> Now:
    """Return the time that a publication with this ``at`` would get, without advancing an injected clock."""
    now = durable.alert_state.now()
    if at_us is None or at_us <= now.at_us:
        return now
    return Now(at_us, now.latest_us, now.running_us + (0 if now.at_us == INT64_MIN else at_us - now.at_us))


def trial(
    durable: DurableService, facts: RuleFacts, tenant: str, event: Payload, now: Now, limits: Limits
) -> Steps[Matched]:
    """Return a valid event as the queues would get it, with its `previous`; raises `StoreError`."""
    matched = facts.trial(tenant, event, now.at_us)
    watched = yield from read_watched(durable.alert_state, matched)
    if any(watched.previous):
        documents = documents_with_previous(event.header, event.buffers, 0, watched.previous)
        with contextlib.suppress(EventError):  # it would be published without
            matched = facts.trial(tenant, read_event(documents, matched.schema, limits), now.at_us)
            return matched._replace(watched=watched)
        watched = watched._replace(previous=[{}])
    return matched._replace(watched=watched)


def explain(
    durable: DurableService, scope: Scope, matched: Matched, row: int, holds: bool, now: Now
) -> Steps[Explained]:
    """Return the outcomes for a catalogue row, whose expression `holds` on the only event, or does not."""
    assert matched.endings is not None
    catalogue, queues = matched.catalogue, durable.outbox.queues
    owner = catalogue.owner_name(catalogue.columns.owner.item(row))
    rows, _ = yield from matched.endings.conditions.of(catalogue.columns.handle[[row]].astype(np.uint32))
    is_active = rows.item() != NO_ROW
    subject = Subject(row, is_active, holds and is_active)
    named = durable.recorder.intake.named(scope.tenant, catalogue)
    names = named.queue_lists[named.queues[row]] if named else ()
    taking, others, count = _listed(queues, scope, owner, names)
    if not (taking or others):
        return NO_QUEUES
    verdicts = {one.number: Verdict("not_taken") for one in others}
    verdicts |= {one.number: Verdict("new" if subject.is_match else "no_match") for one in taking}
    if filtering := [one for one in taking if one.filters]:
        takers = durable.recorder.intake.takers(matched, filters=True)
        left = [one for one in others if one.filters]
        verdicts |= yield from rehearse(durable.alert_state, matched, takers, subject, filtering, left, now)
    outcomes = []
    for queue in (*taking, *others):
        if queue in queues:  # unless it was deleted meanwhile
            verdict = verdicts[queue.number]
            if verdict.outcome == "no_match" and holds:
                verdict = Verdict("paused")
            elif verdict.outcome in _MAY_WAIT and queue.defined.settings.key and queue.waiting_count:
                verdict = yield from _with_delivery(durable, queue, matched, row, verdict, now)
            verdict = yield from _with_digest(durable, queue, owner, verdict, now)
            outcomes.append(_outcome(queue, verdict))
    return {"queues": outcomes, "queues_omitted": count - len(taking) - len(others)}


def _listed(
    queues: Queues, scope: Scope, owner: str, names: Sequence[str]
) -> tuple[list[Queue], list[Queue], int]:
    """Return some of the scope's queues that take a subscription, some that do not, and the number of all."""

    def first(found: Iterable[Queue], count: int) -> list[Queue]:
        chosen = islice((one for one in found if is_visible(one, scope)), count)
        return sorted(chosen, key=lambda one: one.name)

    def named(found: Iterable[Queue]) -> Iterable[Queue]:
        return (one for one in found if not names or one.name in names)

    if scope.owner is not None:  # it must not learn whether other queues take its owner
        return first(named(queues.taking(owner)), TAKING_MAX), [], queues.count_of_owner(owner, is_named=True)
    taking = first(named(chain(queues.taking(owner), queues.taking_all(scope.tenant))), TAKING_MAX)
    rest = (one for one in islice(queues.of_tenant(scope.tenant), SEARCHED_MAX) if one not in taking)
    others = first(rest, NOT_TAKING_MAX) if len(taking) < TAKING_MAX else []
    return taking, others, queues.named_count_of(scope.tenant)


def _with_delivery(
    durable: DurableService, queue: Queue, matched: Matched, row: int, verdict: Verdict, now: Now
) -> Steps[Verdict]:
    """Say so if the key's earlier notification has not been delivered, and how its attempts went."""
    settings, columns, leases = (
        queue.defined.settings,
        matched.catalogue.columns,
        durable.consumers.of(queue).leases,
    )
    if verdict.outcome == "new" and not settings.is_digest:
        return verdict
    assert durable.rules is not None and settings.key is not None
    owner = unqualified(matched.catalogue.owner_name(columns.owner.item(row)))
    yield from (
        search := Search(leases, durable.cache, "waiting", Waiting(max=RECEIVE_MAX, owner=owner))
    ).run()
    listing = Gathering(leases, None, search.listed, needs_rows=True)
    yield from listing.read(durable.cache, None)
    if not (events := listing.events_of(columns.handle.item(row))):
        return verdict
    keys = durable.rules.keys(list(events.values()), settings.key)[: len(events)]
    found = list(compress(events, keys == (yield from matched.keys_of(settings.key))))
    if not found or (share := queue.deliverable(found[-1])) is None:
        return verdict
    attempts, error = queue.state(found[-1]), (share.errors or {}).get(found[-1])
    if verdict.outcome == "new" and not attempts:
        return verdict
    left_s = max((leases.lanes.due_s_of(owner, search.listed) or 0.0) - time.monotonic(), 0.0)
    detail = f"; attempts so far: {attempts}" + (f"; last error: {error!r}" if error else "")
    if queue.defined.suspension:
        detail += "; the queue is suspended"
    if verdict.outcome == "cooldown":
        return verdict._replace(detail=f"; the last notification is not delivered yet{detail}")
    waits_for: WaitsFor = "digest" if verdict.outcome == "new" else "delivery"
    return Verdict("waiting", now.at_us + round(left_s * 1e6), waits_for, detail)


def _with_digest(
    durable: DurableService, queue: Queue, owner: str, verdict: Verdict, now: Now
) -> Steps[Verdict]:
    """Add when the owner's digest is due, if the verdict has a notification for one."""
    settings = queue.defined.settings
    if not settings.is_digest or verdict.outcome not in ("new", "cleared"):
        return verdict
    now_us = now.at_us if now.at_us in _DATES_US else time.time_ns() // 1_000
    if settings.digest_at is None:
        until_us = now_us + round(settings.digest_s * 1e6)
    else:
        until_us = round(next_local_time(settings.digest_at, settings.time_zone, now_us // 10**6) * 1e6)
    due_s = yield from digest_due_s(durable.consumers.of(queue).leases, durable.cache, unqualified(owner))
    if due_s is not None:  # it joins earlier notifications
        if (left_s := due_s - time.monotonic()) <= 0:
            until_us = now_us
        elif not durable.timers.is_injected:  # whose time does not pass with the monotonic one
            until_us = round(time.time() + left_s) * 10**6
    return Verdict("waiting" if verdict.outcome == "new" else "cleared", until_us, "digest")


def _outcome(queue: Queue, verdict: Verdict) -> QueueOutcome:
    outcome, until_us, waits_for, detail, found_us = verdict

    def shown(time_us: int) -> str:
        local = datetime.fromtimestamp(time_us // 10**6, ZoneInfo(queue.defined.settings.time_zone))
        return f"{local:%a %Y-%m-%d %H:%M:%S %Z}"

    if until_us is not None and until_us not in _DATES_US:
        until_us = None  # an injected clock has no time before the first publication
    text = (
        _TEXTS[outcome, waits_for].format("an unknown time" if until_us is None else shown(until_us)) + detail
    )
    if found_us is not None and found_us in _DATES_US:
        text += f", as found at {shown(found_us)}"
    return {"name": queue.name, "outcome": outcome, "waits_for": waits_for, "until": until_us, "text": text}
