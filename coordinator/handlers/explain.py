"""The `explain` request: what each named queue would do with an event, for one subscription."""

import contextlib
from collections.abc import Iterable, Sequence
from itertools import chain, islice

import numpy as np

from pubsub_cluster.alerts.transitions import Now
from pubsub_cluster.base.errors import EventError, ProtocolError
from pubsub_cluster.base.limits import INT64_MIN, Limits
from pubsub_cluster.base.tenants import Scope
from pubsub_cluster.coordinator.handlers.explain_delivery import DATES_US, delivery_of, shown_time
from pubsub_cluster.coordinator.handlers.queues import is_visible
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.queues.deduplication.rehearsal import Forecast, Subject, rehearse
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
from pubsub_cluster.protocol.replies import Explained, QueueOutcome

TAKING_MAX, NOT_TAKING_MAX = 100, 10
SEARCHED_MAX = 10_000  # for the latter, among a tenant's queues and receivers
NO_QUEUES: Explained = {"queues": None, "queues_omitted": 0}
_TEXTS = {
    ("not_taken", None): "not taken: the queue is for other owners, or the subscription names another",
    ("paused", None): "would send nothing, as the subscription is paused or outside its validity",
    ("not_new", None): "not new: the key is older than the subscription, or its owner has heard of it",
    ("waiting", "delivery"): "{waits} to be delivered, from {time} on",
    ("no_match", None): "would send nothing, as there is no match",
    ("no_key", None): "would be ignored: the event lacks the queue's key",
    ("late", None): "would be ignored as late: its key has had a newer event",
    ("new", None): "new: would be queued at once",
    ("waiting", "digest"): "{waits} in the digest until {time}",
    ("waiting", "hold"): "{waits} until {time}, to be sent if it still matches then",
    (
        "waiting",
        "cooldown",
    ): "{waits} until the cooldown ends at {time}, to be sent if it still matches then",
    ("waiting", "silence"): "would be reported at {time}, if its key stays silent",
    ("already_reported", None): "already reported",
    ("cooldown", None): "would send nothing, as a cooldown runs until {time}",
    ("dead_letter", None): "already reported, but that notification is a dead letter",
    ("cleared", None): "would tell the owner that the alarm is cleared",
    ("cleared", "digest"): "would tell the owner that the alarm is cleared, in the digest at {time}",
    ("withdrawn", None): "would withdraw what is waiting, so that it is not sent",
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
    forecasts = {one.number: Forecast("not_taken") for one in others}
    forecasts |= {one.number: Forecast("new" if subject.is_match else "no_match") for one in taking}
    if filtering := [one for one in taking if one.filters]:
        takers = durable.recorder.intake.takers(matched, filters=True)
        left = [one for one in others if one.filters]
        forecasts |= yield from rehearse(durable.alert_state, matched, takers, subject, filtering, left, now)
    outcomes = []
    for queue in (*taking, *others):
        if queue in queues:  # unless it was deleted meanwhile
            forecast = forecasts[queue.number]
            if forecast.outcome == "no_match" and holds:
                forecast = Forecast("paused")
            forecast = yield from delivery_of(durable, queue, matched, row, forecast, now)
            outcomes.append(_outcome(queue, forecast))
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


def _outcome(queue: Queue, forecast: Forecast) -> QueueOutcome:
    until_us, found_us = forecast.until_us, forecast.found_us
    text = _TEXTS[forecast.outcome, forecast.waits_for].format(
        waits="already waiting" if forecast.is_waiting else "would wait", time=shown_time(queue, until_us)
    )
    if forecast.outcome == "not_taken" and forecast.held_up_by:
        text = "not taken"
    if found_us is not None and found_us in DATES_US:
        text += f", as found at {shown_time(queue, found_us)}"
    return {
        "name": queue.name,
        "outcome": forecast.outcome,
        "waits_for": forecast.waits_for,
        "until": until_us if until_us is not None and until_us in DATES_US else None,
        "is_waiting": forecast.is_waiting,
        "held_up_by": list(forecast.held_up_by),
        "text": text + forecast.detail,
    }
