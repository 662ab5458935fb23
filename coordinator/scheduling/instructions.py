"""The instructions that the scheduler returns, such as sending a task or starting a worker.

The scheduler does no I/O itself. The coordinator carries these instructions out, and a test can inspect them
instead, without any process or socket.
"""

from collections.abc import Callable
from typing import TypeAlias

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.workers import messages as wire


class SendWorker(msgspec.Struct, frozen=True, gc=False):
    """Send a message to a worker."""

    worker_idx: int
    message: wire.ToWorker


class SpawnWorker(msgspec.Struct, frozen=True, gc=False):
    """Start a worker after `delay_s`; `low_priority` lowers its priority until it is ready."""

    worker_idx: int
    delay_s: float
    low_priority: bool = False


class KillWorker(msgspec.Struct, frozen=True, gc=False):
    """Kill a worker that no longer answers."""

    worker_idx: int


class WorkerGone(msgspec.Struct, frozen=True, gc=False):
    """Release the resources of a worker removed by a resize."""

    worker_idx: int


class Resized(msgspec.Struct, frozen=True, gc=False):
    """A pool of this size is now active."""

    shards: int
    replicas: int


class BatchDone(msgspec.Struct, frozen=True, gc=False):
    """The batch has its result: reply and release the chunk."""

    batch_no: int
    result: bytes


class BatchRefused(msgspec.Struct, frozen=True, gc=False):
    """The batch cannot be answered: reply with the error, release the chunk."""

    batch_no: int
    error: PubSubError


class BatchDivided(msgspec.Struct, frozen=True, gc=False):
    """The group has failed as a whole: release the chunk, publish its members one by one."""

    batch_no: int


class GenerationPublished(msgspec.Struct, frozen=True, gc=False):
    """New batches are bound to this generation from now on."""

    generation: int


class UnlinkSegment(msgspec.Struct, frozen=True, gc=False):
    """Unlink a segment that is no longer needed."""

    segment: str


Instruction: TypeAlias = (
    SendWorker
    | SpawnWorker
    | KillWorker
    | WorkerGone
    | Resized
    | BatchDone
    | BatchRefused
    | BatchDivided
    | GenerationPublished
    | UnlinkSegment
)
CarryOut = Callable[[list[Instruction]], None]
