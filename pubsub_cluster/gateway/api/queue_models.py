"""The bodies of the queue routes. They are msgspec types, so the protocol's limits are defined only once."""

from typing import Annotated, Any

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from pubsub_cluster.client import queue_items
from pubsub_cluster.protocol.queues import (
    DELAY_S_MAX,
    LEASE_S_DEFAULT,
    RECEIPTS_MAX,
    QueueSettings,
    Receive,
    Webhook,
)
from pubsub_cluster.protocol.replies import Settled

REFERENCE = "#/components/schemas/{name}"
_TimeText = Annotated[str | None, Meta(description="The same instant in RFC 3339.")]


def _change_of(kind: type[Struct], name: str, **other_types: type) -> type[Struct]:
    """Return a model in which each field of `kind` may be omitted or null."""
    fields: list[Any] = [
        (one.name, other_types.get(one.name, one.type) | None | UnsetType, UNSET)
        for one in msgspec.structs.fields(kind)
    ]
    described = {"__doc__": "An omitted field keeps its value, and null resets it to its default."}
    return msgspec.defstruct(name, fields, namespace=described, forbid_unknown_fields=True)


SettingsChange = _change_of(QueueSettings, "SettingsChange", webhook=_change_of(Webhook, "WebhookChange"))


class ReceiveRequest(Receive, frozen=True, forbid_unknown_fields=True):
    """How many notifications to lease, how long to wait and to lease, and receipts to acknowledge first."""


class AckRequest(Struct, forbid_unknown_fields=True):
    """The deliveries to settle."""

    receipts: Annotated[list[str], Meta(max_length=RECEIPTS_MAX)]


class ReleaseRequest(AckRequest):
    """Deliveries to repeat after `delay_s`."""

    delay_s: Annotated[float, Meta(ge=0, le=DELAY_S_MAX)] = 0.0


class NackRequest(ReleaseRequest):
    """Failed deliveries. Those that become dead letters keep `error`."""

    error: str | None = None


class ExtendRequest(AckRequest):
    """Leases that shall end `lease_s` from now."""

    lease_s: Annotated[float, Meta(gt=0, le=DELAY_S_MAX)] = LEASE_S_DEFAULT


class DeadLetterSelection(Struct, forbid_unknown_fields=True):
    """Dead letters by their `sequence`; all of them if `sequences` is omitted."""

    sequences: Annotated[list[int], Meta(max_length=RECEIPTS_MAX)] | None = None


class SkipRequest(Struct, forbid_unknown_fields=True):
    """Waiting notifications by their `sequence`."""

    sequences: Annotated[list[int], Meta(max_length=RECEIPTS_MAX)]


class DiscardRequest(Struct, forbid_unknown_fields=True):
    """Whose waiting notifications to delete: give either `owner` or `all_owners`."""

    owner: str | None = None
    all_owners: bool = False


class LastError(Struct):
    """The latest failed delivery."""

    at: Annotated[int, Meta(description="Microseconds since the epoch.")]
    at_time: _TimeText
    message: str


def _shown(kind: type[Struct], name: str, summary: str, **other_types: Any) -> Any:
    """Return the model of settings in a reply, which has them all. A field whose type is None is left out."""
    types = {one.name: one.type for one in msgspec.structs.fields(kind)} | other_types
    fields = [(field, one) for field, one in types.items() if one is not None]
    return msgspec.defstruct(name, fields, namespace={"__doc__": summary})


ShownWebhook: Any = _shown(
    Webhook,
    "ShownWebhook",
    "A webhook's settings, with only the origin of its `url` and the names of its `headers`.",
    headers=list[str],
)
_ShownSettings: Any = _shown(QueueSettings, "ShownSettings", "", owners=None, webhook=ShownWebhook | None)


class QueueSummary(_ShownSettings):  # type: ignore[misc]
    """A queue's settings and figures."""

    tenant: str
    name: str
    problems: Annotated[dict[str, str], Meta(description="A sentence for each, by code; the worst first.")]
    in_outage: Annotated[bool, Meta(description="No key has matched for `outage_s`.")]
    suspended: Annotated[str | None, Meta(description="Why the queue hands out and posts nothing.")]
    backlog: Annotated[int, Meta(description="Unsettled notifications, without dead letters.")]
    leased: int
    dead_letters: int
    size_bytes: int
    oldest_age_s: float | None
    consumers: Annotated[int, Meta(description="Connections, or HTTP tokens, active in the last minute.")]
    dropped: int
    queued: int
    delivered: int
    acknowledged: int
    failed: int
    refused: Annotated[int, Meta(description="Publications refused because it was full.")]
    suppressed: Annotated[int, Meta(description="Matches that were duplicates, or came during a cooldown.")]
    withdrawn: Annotated[int, Meta(description="Notifications that left a digest as out of date.")]
    without_key: Annotated[int, Meta(description="Matches of events that lack the key.")]
    not_remembered: Annotated[int, Meta(description="Matches beyond `remembered_max`, which will repeat.")]
    reported_early: Annotated[int, Meta(description="Alarms that there was no room to keep pending.")]
    late: Annotated[int, Meta(description="Events that `order_by` has ignored.")]
    without_order: Annotated[int, Meta(description="Events without a usable value of `order_by`.")]
    remembered: Annotated[int, Meta(description="Alerts: one for each key and subscription.")]
    pending_bytes: Annotated[int, Meta(description="The size of the events that its alerts keep.")]
    queued_per_s: float
    acknowledged_per_s: float
    last_error: LastError | None


class ListedQueue(QueueSummary):
    """A queue, with the number of its `owners`."""

    owner_count: int | None


class Queue(QueueSummary):
    """A queue's settings and figures."""

    owners: list[str] | None


class StoredQueue(Queue):
    """A queue that is now durable."""

    created: bool
    secret: Annotated[str, Meta(description="Of a new webhook. It cannot be shown again.")] = ""


class QueueList(Struct):
    """All queues, oldest first."""

    items: list[ListedQueue]


class QueueItem(queue_items.QueueItem, kw_only=True):
    """One event and the subscriptions of one owner that it matched. Only a leased one has a `receipt`."""

    matched_at_time: _TimeText


class Received(Struct):
    """Leased notifications; each owner's are in order. `acknowledged` counts the receipts of `ack`."""

    items: list[QueueItem]
    acknowledged: Settled | msgspec.UnsetType = msgspec.UNSET


class DeadLetterPage(Struct):
    """Dead letters, oldest first."""

    items: list[QueueItem]
    next: Annotated[int | None, Meta(description="Pass it as `after`; null on the last page.")]


class WaitingPage(DeadLetterPage):
    """Waiting notifications, oldest first."""


class Alarm(queue_items.Alarm, frozen=True):
    """A key that has been reported for a subscription and not cleared. `since` is in microseconds."""

    since_time: _TimeText


class AlarmPage(Struct):
    """Open alarms, in no particular order. A page may be short or empty without being the last."""

    items: list[Alarm]
    next: Annotated[str | None, Meta(description="Pass it as `after`; null on the last page.")]


class Counted(Struct):
    """How many notifications were affected."""

    count: int


class Secret(Struct):
    """A webhook's new secret. It cannot be shown again."""

    secret: str


_documented: list[type] = [QueueSettings]  # the body of a set refers to it


def documented(
    body: type[Struct] | None,
    result: type,
    statuses: tuple[int, ...] = (200,),
    others: dict[int | str, dict[str, Any]] | None = None,
) -> dict[str, Any]:
    """Return the arguments that describe a route's body and result in the OpenAPI document."""
    described: dict[str, Any] = {"responses": {status: {"content": _content(result)} for status in statuses}}
    described["responses"].update(others or {})
    if body is not None:
        is_required = any(field.required for field in msgspec.structs.fields(body))
        described["openapi_extra"] = {"requestBody": {"required": is_required, "content": _content(body)}}
    return described


def schemas() -> dict[str, Any]:
    """Return the schemas that `documented` has referred to."""
    return msgspec.json.schema_components(_documented, ref_template=REFERENCE)[1]


def _content(kind: type) -> dict[str, Any]:
    _documented.append(kind)
    return {"application/json": {"schema": {"$ref": REFERENCE.format(name=kind.__name__)}}}
