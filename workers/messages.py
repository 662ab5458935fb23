"""MessagePack messages between the coordinator and a worker. Each docstring starts with the sender.

Payloads and results stay in shared memory: a task names a slab chunk and a result slot. Messages are
self-contained, so a restarted worker needs no history. A segment is written before a message refers to it.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, cast

import msgspec

from pubsub_cluster.base.deadline import DEADLINE_REMEDY
from pubsub_cluster.base.errors import ClusterError, LimitError, PubSubError
from pubsub_cluster.system.memory import COPIED_BYTES_MAX

if TYPE_CHECKING:
    import zmq

BATCH_DEADLINE_S = 8.0  # within a client's default timeout
UPKEEP_TASK = 1 << 62
"""Stands for a worker's current task while it does work that belongs to no batch (`workers.upkeep`)."""

Counts: TypeAlias = tuple[int, ...]
type AttributeLookup = tuple[str, str, int, str, int]
"""(attribute, number method, number constants, string method, string constants). A method is ``search``,
``direct`` or ``hash``.
"""


class _Message(msgspec.Struct, array_like=True, frozen=True, gc=False):
    pass


class Hello(_Message, tag="hello", frozen=True):
    """Worker: started, and waiting for `Setup`."""

    worker_idx: int
    pid: int
    pinned_cpu: int | None = None


class Setup(_Message, tag="setup", frozen=True):
    """Coordinator: the segments to map and the worker's shard.

    An `engine` other than ``layout`` is a matcher's name (`papers.engine_plugin`).
    """

    shard_idx: int
    shard_count: int
    catalogue_segment: str
    slab_segment: str
    results_segment: str
    counters_segment: str
    counter_slot: int
    schema: dict[str, Any]
    limits: dict[str, int]
    engine: str = "layout"
    batch_deadline_s: float = BATCH_DEADLINE_S


class AttachLayout(_Message, tag="attach", frozen=True):
    """Coordinator: map this generation; `partition_mine` has a byte per partition, 1 where it is yours.

    Its rows are those of `catalogue_segment`.
    """

    generation: int
    segment: str
    base_counts: Counts
    partition_mine: bytes
    catalogue_segment: str


class DropLayout(_Message, tag="drop", frozen=True):
    """Coordinator: this generation is retired. Unmap its catalogue too if no other uses it."""

    generation: int


class SchemaExtended(_Message, tag="schema", frozen=True):
    """Coordinator: use this extended schema for later batches."""

    schema: dict[str, Any]


class Sharing(enum.Enum):
    """Who would wait if a task were slow."""

    NOBODY = 0
    CLUSTER = 1  # other publishers are active
    BATCH = 2  # the batch itself has events of several publishers


class Scan(enum.Enum):
    """Where a task's scan of its batch comes from (`workers.shared_scan`)."""

    OWN = 0
    WRITE = 1  # its own, which it shares and announces with `Scanned`
    READ = 2


class OneEvent(_Message, tag="event", frozen=True):
    """A batch of one event, which is cheaper to send than to put in the slab."""

    format: str
    document: bytes
    tenant_key: int = 0


class Events(_Message, tag="events", frozen=True):
    """A batch that has grown in the coordinator, and so may not fit a chunk of the slab."""

    header: dict[str, Any]
    buffers: list[bytes]


class ShardResults(_Message, tag="results", frozen=True):
    """The result of each shard, to be merged. Large ones follow the task as frames (`frames_of`)."""

    event_count: int
    results: list[bytes]


class ClearTests(_Message, tag="clear", frozen=True):
    """A payload, and tests of `clear_when` conditions on it. Any one worker can run them.

    Test i asks for the first event from ``start[i]`` up to ``stop[i]`` that satisfies
    ``conditions[condition_idx[i]]``, or -1. The answers are the rows of a result with one event. They are
    followed by the tests' CPU time in microseconds, and the index of the condition that took longest.
    """

    header: dict[str, Any]
    buffers: list[bytes]
    conditions: list[bytes]
    condition_idx: list[int]
    start: list[int]
    stop: list[int]


class Chaining(_Message, frozen=True):
    """Asks for a trailer (`shm.buffers.match_runs`), which is empty if no key is repeated.

    `keys` are those of the tenants' queues. With `is_brief`, all events are of one tenant, and a result that
    has runs lists no matches besides. `is_last` is False for the result of a shard that has yet to be merged.
    """

    keys: list[str | tuple[str, ...]]
    is_brief: bool
    is_last: bool = True


STATUS_FIELD = "status"
"""Of the error for a task whose fork has died: its exit status."""
CONDITION_FIELD = "condition_idx"
"""Of an error about one of `ClearTests.conditions`."""
Source: TypeAlias = int | OneEvent | Events | ShardResults | ClearTests
"""The input of a task; a number is a slab chunk."""


class Task(_Message, tag="task", frozen=True):
    """Coordinator: match `source` at this version and time, and write the result to `slot_idx`.

    `plan` says which replies to write (`shm.buffers.results`).
    """

    task_id: int
    generation: int
    counts: Counts
    version: int
    now_us: int
    source: Source
    slot_idx: int
    sharing: Sharing = Sharing.NOBODY
    plan: bytes = b""
    scan: Scan = Scan.OWN
    chaining: Chaining | None = None

    @property
    def matches_events(self) -> bool:
        """Whether it counts in the worker's figures."""
        return type(self.source) in (int, OneEvent, Events)


class CatchUp(_Message, tag="catch_up", frozen=True):
    """Coordinator: index the delta up to `row_count` now; no later task has an older version."""

    generation: int
    row_count: int
    version: int


class IndexAhead(_Message, tag="index_ahead", frozen=True):
    """Coordinator: the rows up to `row_count` will become visible together; index them between tasks."""

    generation: int
    row_count: int
    version: int


class Continue(_Message, tag="continue", frozen=True):
    """Coordinator: the page of this task is read; write the next one."""

    task_id: int


class Shutdown(_Message, tag="shutdown", frozen=True):
    """Coordinator: finish and exit."""


class LayoutAttached(_Message, tag="attached", frozen=True):
    """Worker: the generation is ready for tasks, with these lookup methods."""

    generation: int
    lookups: list[AttributeLookup] = []


class Indexed(_Message, tag="indexed", frozen=True):
    """Worker: the answer to `IndexAhead`."""


class LayoutRefused(_Message, tag="refused", frozen=True):
    """Worker: the generation could not be mapped. Other generations are unaffected."""

    generation: int
    error: dict[str, Any]


class Compiling(_Message, tag="compiling", frozen=True):
    """Worker: `done` of `total` kernels are compiled, and tasks can be interpreted. Repeated until `Ready`.

    `is_awaited` says that a task waits for the kernels, and `note` tells the user about the cache. `folder`
    is where the kernels are stored; empty if nowhere.
    """

    done: int
    total: int
    is_awaited: bool
    note: str
    folder: str = ""


class Ready(_Message, tag="ready", frozen=True):
    """Worker: kernels are loaded and segments are mapped."""


class Scanned(_Message, tag="scanned", frozen=True):
    """Worker: the other shards may start, and read this task's scan if `is_shared`."""

    task_id: int
    is_shared: bool


class Page(_Message, tag="page", frozen=True):
    """Worker: so many bytes of the task's result are in its slot; `more` asks for `Continue`.

    Only the first page has the errors of refused events, by index, and the times.
    """

    task_id: int
    size_bytes: int
    more: bool
    refused: dict[int, dict[str, Any]] = {}
    base_us: int = 0
    delta_us: int = 0


class Observed(_Message, tag="observed", frozen=True):
    """Worker: the work counted for a sample of events.

    `work` has probes, clusters met and candidates of each table, then those of the slots.
    """

    generation: int
    event_count: int
    work: list[int]


class Costs(_Message, tag="costs", frozen=True):
    """Worker: the rows of a catalogue segment that cost most in `event_count` events, and their total times.

    It replaces the worker's previous report.
    """

    catalogue_segment: str
    event_count: int
    rows: list[int]
    ns: list[float]


class TaskFailed(_Message, tag="failed", frozen=True):
    """Worker: the whole batch failed."""

    task_id: int
    error: dict[str, Any]


class TaskParked(_Message, tag="parked", frozen=True):
    """Worker: the task is slow and goes on in a fork; its result slot is free for others."""

    task_id: int


class TaskReady(_Message, tag="task_ready", frozen=True):
    """Worker: a parked task has finished; send it again with a result slot."""

    task_id: int


class Heartbeat(_Message, tag="heartbeat", frozen=True):
    """Worker: idle, or making progress with long work."""


ToWorker: TypeAlias = (
    Setup | SchemaExtended | AttachLayout | DropLayout | Task | CatchUp | IndexAhead | Continue | Shutdown
)
FromWorker: TypeAlias = (
    Hello
    | Compiling
    | Ready
    | LayoutAttached
    | LayoutRefused
    | Indexed
    | Scanned
    | Page
    | Observed
    | Costs
    | TaskFailed
    | TaskParked
    | TaskReady
    | Heartbeat
)

encode = msgspec.msgpack.encode
decode_to_worker = msgspec.msgpack.Decoder(ToWorker).decode
decode_from_worker = msgspec.msgpack.Decoder(FromWorker).decode


def frames_of(message: ToWorker) -> list[bytes]:
    """Return an encoded message, followed by any results that would take long to copy into it."""
    if (
        type(message) is Task
        and type(source := message.source) is ShardResults
        and sum(map(len, source.results)) > COPIED_BYTES_MAX
    ):
        head = msgspec.structs.replace(message, source=ShardResults(source.event_count, []))
        return [encode(head), *source.results]
    return [encode(message)]


def receive(socket: zmq.Socket[bytes], flags: int = 0) -> ToWorker:
    """Return the next message that was sent as `frames_of` it."""
    message: ToWorker = decode_to_worker(socket.recv(flags))
    if type(message) is Task and type(source := message.source) is ShardResults and not source.results:
        source.results.extend(cast("bytes", frame.buffer) for frame in socket.recv_multipart(copy=False))
    return message


class ReaderWork(NamedTuple):
    """What a `SharedIndex` has counted in a whole layout: the work per event, by kind."""

    generation: int
    work: tuple[float, float, float]


def slow_condition(deadline_s: float, condition_idx: int) -> LimitError:
    """Return the error for `ClearTests` that have used up their batch's time."""
    error = LimitError(
        "the batch passed its deadline while testing a `clear_when`",
        limit=f"{deadline_s:g} s of CPU time",
        remedy=DEADLINE_REMEDY,
        limit_name="batch_deadline_s",
    )
    error.fields[CONDITION_FIELD] = condition_idx
    return error


def error_body(error: Exception) -> dict[str, Any]:
    """Return any error as a dictionary for the wire."""
    if isinstance(error, PubSubError):
        return error.to_dict()
    remedy = "This is a defect: report it with the worker's log."
    return ClusterError("the worker failed", seen=repr(error), remedy=remedy).to_dict()
