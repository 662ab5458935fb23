"""The header fields of replies. Each request names its type, and the gateway derives its models from them.

A docstring or description that the gateway uses appears in the OpenAPI document.
"""

from typing import Annotated, Any, Literal, NotRequired, TypeAlias, TypedDict

from msgspec import Meta

Microseconds: TypeAlias = Annotated[int | None, Meta(description="Microseconds since the epoch.")]
Report: TypeAlias = dict[str, Any]
"""A reply that is mostly diagnostic. The OpenAPI document has the members that do not change."""


class Done(TypedDict):
    """A reply without fields."""


class Result[Value](TypedDict):
    """A reply with one value."""

    result: Value


class Greeting(TypedDict):
    """What a client must know of a cluster."""

    cluster_id: str
    life: str  # the run id, which changes whenever the coordinator starts or is restored
    version: int
    requests: int
    limits: dict[str, int]
    schema: dict[str, Any]
    bulk: bool
    unopened: bool
    ordered: bool
    ack: bool
    on_beat: bool
    compiling: bool
    working: bool
    losses: int
    injected_clock: bool


class Pong(TypedDict, total=False):
    """The position of the mark in the multicast records, if one was sent."""

    position: int


class Identity(TypedDict):
    """What a token may do."""

    account: str | None
    tenant: str
    owner: Annotated[str | None, Meta(description="The only owner that it may act for.")]
    roles: list[str]


class Described(TypedDict):
    """A result or an error for each item."""

    results: list[dict[str, Any]]


QueueOutcomeName: TypeAlias = Literal[
    "not_taken", "no_match", "no_key", "late", "new", "waiting", "already_reported", "cooldown",
    "dead_letter", "cleared", "withdrawn", "paused", "not_new",
]  # fmt: skip
WaitsFor: TypeAlias = Literal["digest", "hold", "cooldown", "silence", "delivery"]


class QueueOutcome(TypedDict):
    """What a queue would do with an event, for one subscription."""

    name: str
    outcome: QueueOutcomeName
    waits_for: WaitsFor | None
    until: Microseconds
    is_waiting: Annotated[bool, Meta(description="An earlier event of the key waits already.")]
    held_up_by: Annotated[list[str], Meta(description="What keeps notifications from the owner.")]
    text: Annotated[str, Meta(description="The same in words, with the time in the queue's time zone.")]


class Explained(TypedDict):
    """The outcomes of some queues, and how many more there are; None if the sender can read no queue."""

    queues: list[QueueOutcome] | None
    queues_omitted: int


class Changed(Described):
    """The same, and the catalogue's version afterwards."""

    version: int


class Applied(TypedDict):
    """The outcome of replacing a set. With errors, nothing has changed."""

    errors: list[dict[str, Any]]
    error_count: int
    warnings: list[dict[str, Any]]
    version: int


class Listed(TypedDict):
    """A page of subscriptions."""

    items: list[dict[str, Any]]
    next: int | None
    version: int


class ListedRows(TypedDict):
    """A page of rows of the shared catalogue. The changes that made them are in the buffer."""

    rows: list[int]
    next: int | None
    epoch: int
    format: list[int]


class ChangedIds(TypedDict):
    """A page of changed ids, up to the version `reached`; None if they cannot be known."""

    ids: list[str] | None
    cursor: str
    reached: int
    version: int


class Found(TypedDict):
    """One step of a search through the subscriptions."""

    items: list[dict[str, Any]]
    next: int | None
    scanned: int


class Published(TypedDict):
    """The outcome of a batch. Its matches are in the buffers."""

    event_count: int
    generation: int
    version: int
    match_count: int
    refused: dict[str, Any]
    beat: NotRequired[list[float]]


class Listening(TypedDict):
    """A registered listener or durable receiver, and its next sequence."""

    number: int
    sequence: int
    owner: NotRequired[str]
    all: NotRequired[bool]
    durable: NotRequired[str]
    last: NotRequired[int]
    records: NotRequired[dict[str, Any] | None]


class Erased(TypedDict):
    """What one `erase` has done; `next` is the `after` of another, unless it is complete."""

    notifications: int
    queues_kept: list[str]
    next: list[int] | None


class KeptBookmarks(TypedDict):
    """The bookmarks as they were before the request. `cluster` survives a recovery, and `epoch` does not."""

    cluster: str
    epoch: str
    values: dict[str, str]


class Forgotten(TypedDict):
    """Whether the durable receiver existed."""

    forgotten: bool


class CurrentSchema(TypedDict):
    """The cluster's schema."""

    schema: dict[str, Any]


class Timeline(TypedDict):
    """Throughput and latency per second, and the swaps and resizes in that time."""

    since: int
    until: int
    points: list[dict[str, Any]]
    marks: list[dict[str, Any]]


class LatestEvents(TypedDict):
    """A sample of the latest events, and how many were published since the sampling began."""

    events: list[dict[str, Any]]
    since: int
    published: int


class SubscriptionStats(TypedDict):
    """A subscription's counters."""

    id: str
    handle: int
    owner: str
    matches: int
    last_match: Microseconds


class OwnerStats(TypedDict):
    """An owner's counters."""

    owner: str
    subscriptions: int
    matches: int
    last_match: Microseconds
    notifications: Annotated[int, Meta(description="Sent to the owner's listeners.")]
    dropped: int
    bytes_sent: int
    receipts: Annotated[int, Meta(description="Multicast messages received.")]
    wasted_receipts: Annotated[int, Meta(description="Those without a match for this owner.")]


class Counters(TypedDict):
    """The counters of subscriptions, owners or multicast groups."""

    since: int
    items: list[SubscriptionStats] | list[OwnerStats] | list[dict[str, Any]]


class JobStarted(TypedDict):
    """The number with which to ask for the outcome."""

    job: int


class JobProgress(TypedDict):
    """How far a full backup has come; `stage` is ``copying``, then ``checking``."""

    stage: str
    done_bytes: int
    total_bytes: int


class JobState(TypedDict):
    """The progress or outcome of a maintenance job."""

    number: int
    kind: str
    state: str
    seconds: float
    answer: dict[str, Any] | None
    error: dict[str, Any] | None
    progress: NotRequired[JobProgress]


class QueueReply(TypedDict, total=False):
    """The `result` of an action, or the columns of the notifications that it lists."""

    result: dict[str, Any]
    tag: str
    sequences: list[int]
    attempts: list[int]
    errors: list[str | None]
    include: list[str]
    next: int | None
    states: list[Literal["matched", "cleared"]]


class Settled(TypedDict):
    """How many receipts came within their lease, and how many did not."""

    settled: int
    late: int


class Leased(TypedDict):
    """The columns of leased notifications. The last three fields are for the sender of webhooks."""

    receipts: list[str]
    sequences: list[int]
    attempts: list[int]
    include: list[str]
    digests: bool
    more: bool
    acknowledged: NotRequired[Settled]
    indexed: NotRequired[int]
    states: NotRequired[list[Literal["matched", "cleared"]]]
    version: NotRequired[int]
    due_in_s: NotRequired[float | None]
    nonces: NotRequired[list[int]]
