"""The responses of the checks, the operations and the notification stream. They are only documented."""

from typing import Annotated, Any, Literal, get_args, get_type_hints

from pydantic import BaseModel, ConfigDict, Field, create_model
from pydantic.json_schema import models_json_schema

from pubsub_cluster.client import notifications
from pubsub_cluster.gateway.api.models import Finding, Problem
from pubsub_cluster.gateway.api.queue_models import REFERENCE
from pubsub_cluster.preview import report
from pubsub_cluster.protocol import replies

TimeText = Annotated[str | None, Field(description="The same instant in RFC 3339.")]


def _derived(kind: type, summary: str | None = None, /, **changes: Any) -> Any:
    """Return the model of a type that a route passes on. A change is a member's description, or its type."""
    members: dict[str, Any] = {}
    for name, hint in get_type_hints(kind, include_extras=True).items():
        members[name] = hint
        if hasattr(hint, "__metadata__"):
            plain, meta = get_args(hint)
            members[name] = plain, Field(description=meta.description)
        if hint == replies.Microseconds:
            members[f"{name}_time"] = TimeText
    for name, change in changes.items():
        members[name] = (members[name], Field(description=change)) if isinstance(change, str) else change
    return create_model(kind.__name__, __doc__=summary or kind.__doc__, **members)


Identity: Any = _derived(replies.Identity, account=str)  # a token always has an account
SubscriptionStats: Any = _derived(replies.SubscriptionStats)
OwnerStats: Any = _derived(replies.OwnerStats)
Notification: Any = _derived(
    notifications.Notification,
    "One event and the subscriptions of one owner that it matched.",
    event_index="With `owner`, `publisher` and `batch_id`, it identifies a repeat.",
    dropped="Notifications lost in the cluster just before this one.",
)


class Ready(BaseModel):
    """The listener is registered."""


class Gap(BaseModel):
    """Notifications are no longer buffered."""

    missed: int | None = Field(description="Null if their number is unknown.")


class Reconnect(BaseModel):
    """The stream ends normally."""

    detail: str


STREAM_EVENTS: dict[str, type[BaseModel]] = {
    "message": Notification,
    "ready": Ready,
    "gap": Gap,
    "reconnect": Reconnect,
    "problem": Problem,
}
# OpenAPI 3.1 has no keyword for the items of a stream.
STREAM_RESPONSE: dict[str, Any] = {
    "description": "Server-Sent Events. `x-events` has the schema of each event's JSON data.",
    "x-events": {
        event: {"$ref": REFERENCE.format(name=model.__name__)} for event, model in STREAM_EVENTS.items()
    },
}


def stream_schemas() -> dict[str, Any]:
    """Return the schemas that `STREAM_RESPONSE` refers to."""
    _, found = models_json_schema([(model, "validation") for model in STREAM_EVENTS.values()])
    return dict(found["$defs"])


class Condition(BaseModel):
    """An operand of the outermost AND or OR."""

    text: str
    match_count: int


Preview: Any = _derived(
    report.Preview,
    "How a subscription would behave.",
    event_count="Valid events tested.",
    match_rate=Annotated[float | None, Field(description="Null without events.")],
    complete="False if the time limit left events untested.",
    examples="The first matching events.",
    conditions=list[Condition],
    attributes="For each attribute, the events with a `string`, `number` or `boolean` in it.",
    warnings=list[Finding],
    cost_ns="The modelled time of the index look-up alone; not the matching time.",
)


class ExplanationNode(BaseModel):
    """A part of an expression: a `connective` with `children`, or a `predicate`."""

    holds: bool
    misses: int = Field(description="How many predicates would have to change for it to hold.")
    connective: Literal["and", "or", "not"] | None = None
    predicate: str | None = None
    seen: dict[str, list[Any]] | None = Field(None, description="The event's values, by attribute.")
    found: dict[str, str] | None = Field(None, description="A passage with what was «found», by attribute.")
    hint: str | None = None
    quantifier: Literal["any", "all"] | None = None
    # Not a recursive type: tools that expand references could read the released document.
    children: list[dict[str, Any]] | None = Field(None, description="Each has these same members.")


QueueOutcome: Any = _derived(replies.QueueOutcome)


class Explanation(ExplanationNode):
    """Why an event satisfies an expression or not."""

    id: str | None = None
    valid_now: bool | None = Field(None, description="With `id`: whether its validity includes the present.")
    enabled: bool | None = Field(None, description="With `id`: false while it is paused.")
    queues: list[QueueOutcome] | None = Field(
        None, description="With `id`, if the account can read any queue: what each would do with the event."
    )
    queues_omitted: int | None = Field(None, description="With `queues`: how many more there are.")
    is_taken: bool | None = Field(None, description="With `queues`: whether any takes the owner.")


class Stats(BaseModel):
    """Counters since the cluster started."""

    items: list[SubscriptionStats] | list[OwnerStats]


class Login(BaseModel):
    """A temporary token with all roles."""

    token: str
    name: str
    expires_at: float = Field(description="Seconds since the epoch.")
    expires_at_time: TimeText


class _Report(BaseModel):
    model_config = ConfigDict(extra="allow")


class WorkerStatus(_Report):
    """A worker process. Further members are diagnostic and may change."""

    worker: int
    pid: int | None
    shard: int
    replica: int
    ready: bool
    restarts: int


class QueueTotals(_Report):
    """The figures of all queues. Further members are diagnostic and may change."""

    count: int
    suspended: int
    catching_up: int
    backlog: int
    leased: int
    dead_letters: int
    dropped: int
    refused: int
    size_bytes: int
    oldest_age_s: float | None


class CostlySubscription(BaseModel):
    """A subscription whose patterns, comparisons and checks take much time."""

    id: str
    owner: str
    tenant: str
    ns_per_event: float = Field(description="Averaged over all events since the last rebuild of the index.")


class ClusterStatus(_Report):
    """The status for the default tenant. Further members are diagnostic and may change."""

    cluster_id: str
    engine: str
    shards: int
    replicas: int
    version: int = Field(description="Grows with each change of the subscriptions.")
    generation: int = Field(description="Grows with each rebuild of the index.")
    subscriptions: int
    listeners: int
    uptime_s: float
    counters: dict[str, int]
    workers: list[WorkerStatus]
    delivery_queues: QueueTotals
    costliest_subscriptions: list[CostlySubscription] = []


class TenantStatus(_Report):
    """The status for a named tenant. Further members are diagnostic and may change."""

    tenant: str
    subscriptions: int
    quotas: dict[str, float | None]
    usage: dict[str, float | None]
    delivery_queues: QueueTotals
    costliest_subscriptions: list[CostlySubscription] = []


class Tuner(_Report):
    """The tuner's state. Further members are diagnostic and may change."""

    generation: int
    base_rows: int = Field(description="Rows in the index.")
    delta_rows: int = Field(description="Rows added since it was built.")
    sampled_events: int
    settings: dict[str, Any]
    layout: dict[str, Any]
    history: list[dict[str, Any]]


class RebuildRequested(BaseModel):
    """The result of the action `now`."""

    asked: bool
    generation: int = Field(description="The one that the rebuild will replace.")


class TunerSettings(BaseModel):
    """The result of the other actions."""

    settings: dict[str, Any]
