"""Bodies of requests and responses. Requests are validated against these; responses are only documented."""

from typing import Annotated, Any, Literal

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, SkipValidation, model_validator

from pubsub_cluster.language.dialects import DIALECTS
from pubsub_cluster.language.record import State, name_text

Expression = Annotated[
    str | dict[str, Any], Field(description="Text or JSON form.", examples=["price > 100"])
]
Dialect = Annotated[str | None, Field(description=f"The language of `expr`: {', '.join(DIALECTS)}.")]
ClearWhen = Annotated[
    str | dict[str, Any] | None,
    Field(description="For keyed queues: when a key is back to normal. `dialect` applies to it too."),
]
Queue = Annotated[
    str | list[str] | None,
    Field(description="The only queues that take its matches. Without it, all do that accept the owner."),
]
Time = Annotated[int | str | None, Field(description="RFC 3339, a date, or microseconds since the epoch.")]
Name = Annotated[str, BeforeValidator(name_text)]
"""An id or an owner. It takes an integer too, but is documented as text: generated types must not widen."""
_IGNORED = Field(description="Ignored, so that the result of a GET can be sent back.")


class RequestBody(BaseModel):
    """Refuses unknown members and values of the wrong type."""

    model_config = ConfigDict(extra="forbid", strict=True)

    @model_validator(mode="before")
    @classmethod
    def _up_to_first_unknown_member(cls, body: Any) -> Any:
        """Leave out further unknown members: pydantic would build an error for each, and one is reported."""
        if not isinstance(body, dict) or len(body) <= len(fields := cls.model_fields):
            return body
        unknown = next(name for name in body if name not in fields)
        return {name: body[name] for name in (*fields, unknown) if name in body}


class SubscriptionItem(RequestBody):
    """A subscription, as in a file for `load`."""

    id: str | int | None = None
    expr: Expression
    dialect: Dialect = None
    owner: str | int | None = Field(None, description="Who is notified.")
    valid_from: Time = None
    valid_until: Time = None
    metadata: dict[str, Any] | None = None
    enabled: bool | None = Field(None, description="False pauses it.")
    clear_when: ClearWhen = None
    queue: Queue = None
    ok: Annotated[bool | None, SkipValidation, _IGNORED] = None
    handle: Annotated[int | None, SkipValidation, _IGNORED] = None
    revision: Annotated[int | None, SkipValidation, _IGNORED] = None
    set: Annotated[str | None, SkipValidation, _IGNORED] = None
    state: Annotated[str | None, SkipValidation, _IGNORED] = None
    valid_from_time: Annotated[str | None, SkipValidation, _IGNORED] = None
    valid_until_time: Annotated[str | None, SkipValidation, _IGNORED] = None


class SubscriptionPatch(RequestBody):
    """A JSON merge patch (RFC 7396): null removes a member, and `metadata` is merged. `expr` is replaced."""

    expr: Expression = Field(default_factory=str)
    dialect: Dialect = None
    valid_from: Time = None
    valid_until: Time = None
    metadata: dict[str, Any] | None = None
    enabled: bool | None = Field(
        None, description="False pauses it, true resumes it, and null changes nothing."
    )
    clear_when: ClearWhen = None
    queue: Queue = None


class Subscription(BaseModel):
    """A stored subscription, with its expression as it was written."""

    id: str
    handle: int
    owner: str
    expr: Expression
    dialect: Dialect = None
    clear_when: ClearWhen = None
    valid_from: int | None = Field(description="Microseconds since the epoch.")
    valid_from_time: str | None = Field(description="The same instant in RFC 3339.")
    valid_until: int | None = Field(description="Microseconds since the epoch.")
    valid_until_time: str | None = Field(description="The same instant in RFC 3339.")
    metadata: dict[str, Any] | None
    enabled: bool
    queue: list[str] | None = Field(description="The only queues that take its matches, sorted.")
    state: State = Field(description="Only an `active` one matches; a `pending` one is not yet valid.")
    revision: int = Field(description="Grows with each change. In quotes, it is the ETag.")
    set: str | None = Field(description="The named set that it belongs to.")


class Problem(BaseModel):
    """An error (RFC 9457). Branch on `code`; the texts may change."""

    title: str
    status: int
    detail: str
    code: str
    remedy: str | None = None


class Finding(BaseModel):
    """A likely mistake in a subscription."""

    code: str
    message: str


class RetainedEvent(BaseModel):
    """An earlier event that is still valid. Times are microseconds since the epoch."""

    publisher: str
    batch_id: str
    event_index: int
    accepted_at: int
    accepted_at_time: str | None
    valid_until: int
    valid_until_time: str | None
    event: dict[str, Any]


class Retained(BaseModel):
    """The retained events that a new subscription matches, or why they could not be searched."""

    count: int | None = None
    events: list[RetainedEvent] | None = None
    error: Problem | None = None


class Stored(BaseModel):
    """A subscription that is now durable."""

    id: str
    handle: int
    revision: int
    clauses: int
    never: bool = Field(description="It cannot match any event.")
    warnings: list[Finding]
    retained: Retained | None = None


class Patched(Subscription):
    """A subscription after a change, which is now durable."""

    warnings: list[Finding]


class Removed(BaseModel):
    """The number of subscriptions that were removed."""

    removed: int
    notifications: int = Field(0, description="With `erase`: how many were deleted.")
    queues_kept: list[str] = Field([], description="With `erase`: the queues that still list the owner.")


class SubscriptionPage(BaseModel):
    """Subscriptions, oldest first. A page may be short or empty without being the last."""

    items: list[Subscription]
    next: int | None = Field(description="Pass it as `after`; null on the last page.")


class Refusal(Problem):
    """An error that concerns only one item."""

    index: int = Field(description="The item's position, from 0.")


class Assigned(BaseModel):
    """The new id of an item that had none."""

    index: int
    id: str


class ItemFinding(Finding):
    """A likely mistake in an item, or an exported rule that is left out."""

    index: int | None = None
    id: str | None = None


class Loaded(BaseModel):
    """The result of a bulk load. The first 1,000 errors, warnings and assigned ids are listed."""

    loaded: int
    replaced: int
    refused: int
    assigned: list[Assigned]
    errors: list[Refusal]
    warnings: list[ItemFinding]


class UnopenedEnvelope(BaseModel):
    """A warning that an envelope was matched as it stands, because `envelope` was not given."""

    code: Literal["unopened_envelope"]
    envelope: str
    message: str


class ControlMessage(BaseModel):
    """A warning that a service's own message, such as an SNS confirmation, was left out of the events."""

    code: Literal["control_message"]
    envelope: str = Field(description="The value of the request's `envelope`.")
    message: str


class Published(BaseModel):
    """The result of publishing."""

    event_count: int
    match_count: int
    matches: list[list[str]] | None = Field(None, description="For each event, the subscription ids.")
    counts: list[int] | None = Field(None, description="For each event, the number of matches.")
    refused: list[Refusal] = Field(description="The first 1,000 invalid events.")
    refused_count: int = Field(description="The number of all invalid events.")
    documents: list[int] | None = Field(
        None,
        description="If envelopes were opened: for each event, the position of its document in the body.",
    )
    warnings: list[UnopenedEnvelope | ControlMessage] | None = None


def raw_body(item: dict[str, Any]) -> dict[str, Any]:
    """Describe a body that the route reads itself: one item, an array or NDJSON."""
    content = {
        "application/json": {"schema": {"anyOf": [item, {"type": "array", "items": item}]}},
        "application/x-ndjson": {"schema": {"type": "string"}},
    }
    return {"requestBody": {"required": True, "content": content}}
