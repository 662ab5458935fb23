"""Has a child process compile expressions, so that they hold up no other client.

A request waits for the result of an expensive expression. It never waits for those of a bulk load: the
process works ahead of the poll loop, which compiles whatever is not ready when it gets there. So a busy,
frozen or dead process only costs speed. It is used only for rules that get no `NumberedForm`.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any
from weakref import WeakSet

import msgspec

from pubsub_cluster.base.errors import ClusterError, error_from_dict
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.subscriptions.compiler_process import CPU_S_MAX, READY, Job, Linted, Outcome
from pubsub_cluster.coordinator.transport.backend import COMPILER, Backend
from pubsub_cluster.coordinator.watchdog import Watched
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.registry.staging import QUICK_SIZE_BYTES_MAX

FROZEN_S_MAX = 4.0  # it has no state to lose, and a client is waiting
CHUNK_ITEMS, CHUNKS_IN_FLIGHT = 64, 4
AHEAD_FROM_ITEMS = 2_000
"""Compiling this many takes as long as starting the process, so it is not started for fewer."""
AHEAD_SIZE_BYTES_MAX = 4 << 20
"""Encoded forms that wait for the loop, of all requests. Decoded, they take about ten times as much."""

_decode_reply = msgspec.msgpack.Decoder(Outcome | list[Linted | None]).decode


@dataclass(slots=True)
class Compilation:
    """One expression being compiled; finished when `outcome` is set."""

    expression: bytes
    schema: Schema
    limits: Limits
    outcome: Outcome | None = None

    def form(self) -> NormalForm:
        """Return the result of a finished compilation, or raise its error."""
        assert self.outcome is not None
        if self.outcome.form is None:
            raise error_from_dict(self.outcome.error)
        return self.outcome.form


class Ahead:
    """Items that the process compiles from the last one backwards, while the loop starts at the first.

    Attributes
    ----------
    position, stop : int
        The items between them are those that neither has taken.
    forms : dict
        By expression; valid for `schema`.
    """

    def __init__(self, items: Sequence[Any], schema: Schema) -> None:
        self.items, self.schema = items, schema
        self.position, self.stop = 0, len(items)
        self.forms: dict[bytes, Linted | None] = {}
        self.size_bytes = 0

    def take_chunk(self) -> list[bytes]:
        """Return the next distinct expressions for the process."""
        self.stop -= CHUNK_ITEMS
        typed = [item for item in self.items[self.stop : self.stop + CHUNK_ITEMS] if type(item) is ChangeItem]
        return list({bytes(item.expr) for item in typed if len(item.expr) <= QUICK_SIZE_BYTES_MAX})


class Compiler:
    """Starts the process on first use and gives it one expensive expression at a time, in arrival order."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._waiting: deque[Compilation] = deque()
        self._is_ready = False
        self._chunks: deque[tuple[Ahead, list[bytes]]] = deque()  # in flight
        self._helped: WeakSet[Ahead] = WeakSet()
        self._unhelped_count = 0
        self._encoded_schema: tuple[Schema | None, bytes] = None, b""
        backend.attach(COMPILER, self)

    def submit(self, compilation: Compilation) -> None:
        """Queue a compilation. `ChangeQueue` submits at most one per connection."""
        self._waiting.append(compilation)
        if len(self._waiting) == 1:
            self._start_next()

    def work_ahead(self, loads: Iterable[Ahead], compiled_count: int, limits: Limits) -> None:
        """Keep the process busy with the first of `loads` that have work, after a slice of so many items."""
        for load in loads:
            if not self._is_ready and load.stop - load.position >= 2 * CHUNK_ITEMS:
                self._unhelped_count += compiled_count
                if self._unhelped_count >= AHEAD_FROM_ITEMS:
                    self._unhelped_count = 0
                    self._spawn()
                return
            # The loop must not reach a chunk before its result does.
            while load.stop - load.position >= (2 + len(self._chunks)) * CHUNK_ITEMS:
                is_full = sum(one.size_bytes for one in self._helped) > AHEAD_SIZE_BYTES_MAX
                if is_full or self._waiting or len(self._chunks) == CHUNKS_IN_FLIGHT:
                    return
                self._helped.add(load)
                self._chunks.append((load, chunk := load.take_chunk()))
                self._send(chunk, load.schema, limits)

    def watched(self) -> Watched:
        """Describe the process to the watchdog."""
        pid = self._backend.pid(COMPILER)
        return Watched(
            "compiler", pid, may_sleep=not (self._waiting or self._chunks), frozen_s_max=FROZEN_S_MAX
        )

    def heard(self, body: bytes) -> None:
        """Take a message from the process."""
        if body == READY:
            self._is_ready = True
        elif isinstance(reply := _decode_reply(body), Outcome):
            self._waiting.popleft().outcome = reply
        else:
            load, chunk = self._chunks.popleft()
            load.forms.update(zip(chunk, reply, strict=True))
            load.size_bytes += len(body)
            return
        self._start_next()

    def died(self) -> None:
        """Fail the expression that the process was compiling; a new process takes the others."""
        self._is_ready = False
        self._chunks.clear()
        if self._waiting:
            error = ClusterError(
                "the process that was compiling the expression ended or froze",
                limit=f"{CPU_S_MAX:g} s of CPU time",
                remedy="Try again. If that fails too, split the subscription.",
            )
            self._waiting.popleft().outcome = Outcome(error=error.to_dict())
        self._start_next()

    def _start_next(self) -> None:
        if not self._waiting:
            return
        if not self._is_ready:
            self._spawn()
            return
        first = self._waiting[0]
        self._send(first.expression, first.schema, first.limits)

    def _spawn(self) -> None:
        if self._backend.pid(COMPILER) is None:
            self._backend.spawn(COMPILER, 0.0)

    def _send(self, expression: bytes | list[bytes], schema: Schema, limits: Limits) -> None:
        if self._encoded_schema[0] is not schema:
            self._encoded_schema = schema, msgspec.json.encode(schema.to_json())
        self._backend.send(COMPILER, msgspec.msgpack.encode(Job(expression, self._encoded_schema[1], limits)))
