"""MessagePack messages between the coordinator and a worker. Each docstring starts with the sender.

Bulk data stays in shared memory: a task names a slab chunk and a result slot. Messages are self-contained, so
a restarted worker needs no history. A segment is fully written before a message refers to it.
"""

from __future__ import annotations

import enum
from typing import Any, TypeAlias

import msgspec

BATCH_DEADLINE_S = 8.0  # within a client's default timeout

Counts: TypeAlias = tuple[int, ...]
AttributeLookup: TypeAlias = tuple[str, str, int, str, int]
"""(attribute, number method, number constants, string method, string constants). A method is ``search``,
``direct`` or ``hash``.
"""


class Hello(msgspec.Struct, tag="hello", frozen=True):
    """Worker: started, and waiting for `Setup`."""

    worker_idx: int
    pid: int


class Setup(msgspec.Struct, tag="setup", frozen=True):
    """Coordinator: the segments to map and the worker's shard.

    An `engine` other than ``layout`` is a matcher's name (`algorithms.engine_plugin`).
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


class AttachLayout(msgspec.Struct, tag="attach", frozen=True):
    """Coordinator: map this generation; `partition_mine` has a byte per partition, 1 where it is yours.

    Its rows are those of `catalogue_segment`.
    """

    generation: int
    segment: str
    base_counts: Counts
    partition_mine: bytes
    catalogue_segment: str


class DropLayout(msgspec.Struct, tag="drop", frozen=True):
    """Coordinator: this generation is retired. Unmap its catalogue too if no other uses it."""

    generation: int


class SchemaExtended(msgspec.Struct, tag="schema", frozen=True):
    """Coordinator: use this extended schema for later batches."""

    schema: dict[str, Any]


class Sharing(enum.Enum):
    """Who would wait if a task were slow."""

    NOBODY = 0
    CLUSTER = 1  # other publishers are active
    BATCH = 2  # the batch itself has events of several publishers


class Task(msgspec.Struct, tag="task", frozen=True):
    """Coordinator: match the batch in `chunk_idx` at this version and time, and write to `slot_idx`."""

    task_id: int
    generation: int
    counts: Counts
    version: int
    now_us: int
    chunk_idx: int
    slot_idx: int
    sharing: Sharing = Sharing.NOBODY


class CatchUp(msgspec.Struct, tag="catch_up", frozen=True):
    """Coordinator: index the delta up to `row_count` now; no later task has an older version."""

    generation: int
    row_count: int
    version: int


class Continue(msgspec.Struct, tag="continue", frozen=True):
    """Coordinator: the page of this task is read; write the next one."""

    task_id: int


class Forget(msgspec.Struct, tag="forget", frozen=True):
    """Coordinator: discard the remaining pages of this task."""

    task_id: int


class Shutdown(msgspec.Struct, tag="shutdown", frozen=True):
    """Coordinator: finish and exit."""


class LayoutAttached(msgspec.Struct, tag="attached", frozen=True):
    """Worker: the generation is ready for tasks, with these lookup methods."""

    generation: int
    lookups: list[AttributeLookup] = []


class LayoutRefused(msgspec.Struct, tag="refused", frozen=True):
    """Worker: the generation could not be mapped. Other generations are unaffected."""

    generation: int
    error: dict[str, Any]


class Ready(msgspec.Struct, tag="ready", frozen=True):
    """Worker: kernels are loaded and segments are mapped."""

    warm_up_ms: int
    pinned_cpu: int | None


class Page(msgspec.Struct, tag="page", frozen=True):
    """Worker: a page of the task's matches is in its result slot.

    `refused` (first page only) maps event indices to error dictionaries; `more` asks for `Continue`.
    """

    task_id: int
    more: bool
    refused: dict[int, dict[str, Any]]
    decode_us: int
    base_us: int
    delta_us: int


class Observed(msgspec.Struct, tag="observed", frozen=True):
    """Worker: the work counted for a sample of events.

    `work` has probes, clusters met and candidates of each table, then those of the slots.
    """

    generation: int
    event_count: int
    work: list[int]


class TaskFailed(msgspec.Struct, tag="failed", frozen=True):
    """Worker: the whole batch failed."""

    task_id: int
    error: dict[str, Any]


class TaskParked(msgspec.Struct, tag="parked", frozen=True):
    """Worker: the task is slow and goes on in a fork; its result slot is free for others."""

    task_id: int


class TaskReady(msgspec.Struct, tag="task_ready", frozen=True):
    """Worker: a parked task has finished; send it again with a result slot."""

    task_id: int


class Heartbeat(msgspec.Struct, tag="heartbeat", frozen=True):
    """Worker: alive and idle."""


ToWorker: TypeAlias = (
    Setup | SchemaExtended | AttachLayout | DropLayout | Task | CatchUp | Continue | Forget | Shutdown
)
FromWorker: TypeAlias = (
    Hello
    | Ready
    | LayoutAttached
    | LayoutRefused
    | Page
    | Observed
    | TaskFailed
    | TaskParked
    | TaskReady
    | Heartbeat
)

encode = msgspec.msgpack.encode
decode_to_worker = msgspec.msgpack.Decoder(ToWorker).decode
decode_from_worker = msgspec.msgpack.Decoder(FromWorker).decode
