"""Samples events and routes them: to the interpreter while that answers sooner, then to the index."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.embedded.interpreter import Interpreter
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.protocol.batch import Payload, check_payload
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.batch.recent import RecentEvents
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.tuner.policy import SAMPLE_INTERVAL, calls_per_sample
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.workers.matching.plain import COMPILING_S, Batch, MatchedRows

if TYPE_CHECKING:
    from pubsub_cluster.embedded.index import Index
    from pubsub_cluster.shm.index.layout import LayoutView

INTERPRETED_S_MAX = 0.25
"""CPU time of all calls in the interpreter after which the kernels are worth loading."""
LOADING_S, INDEXING_S = 0.5, 0.025
"""About what the first index of a process takes, with the import of Numba, and what a later one takes."""


def time_limits(spent_s: float) -> Iterator[float]:
    """Yield how long the interpreter may take for a call: what loading the kernels takes, then compiling."""
    if spent_s < INTERPRETED_S_MAX:
        yield INDEXING_S if Matcher.has_kernels else LOADING_S
    if _is_compiling():
        yield COMPILING_S


def _is_compiling() -> bool:
    from pubsub_cluster.embedded.compiling import is_compiling  # imports Numba

    return is_compiling()


class Matcher:
    """Finds the catalogue rows that match events. Not thread-safe."""

    has_kernels = False  # whether any engine of this process has opened an index

    def __init__(self, table: SubscriptionTable, clock: Clock, sampling: bool) -> None:
        self._table, self._clock = table, clock
        self._sampling = sampling
        self.loaded_layout: LayoutView | None = None
        self.sample = PayloadSample(table.schema, table.limits)
        self.recent = RecentEvents()
        self._calls_to_skip = 0
        self._document_bytes_max = table.limits.batch_size_bytes_max - 16  # a batch of one has two offsets
        self._interpreter = Interpreter()
        self._postponed_count = 0  # builds that were left to the first match with kernels
        self._index: Index | None = None

    @property
    def generation(self) -> int:
        """Layouts built or postponed so far."""
        return self._postponed_count + (0 if self._index is None else self._index.generation)

    def _opened_index(self) -> Index:
        """Return the index; the interpreter is not used again."""
        if self._index is None:
            from pubsub_cluster.embedded.index import Index  # imports Numba

            self._index = Index(self._table, self._clock, self.sample, self.loaded_layout)
            self.loaded_layout = None
            del self._interpreter
            Matcher.has_kernels = True
        return self._index

    def rebuild(self, partition_count: int) -> None:
        """Index all subscriptions that have not expired; while kernels are missing, as soon as they come."""
        self._clock.at(None)
        if self._index is None and partition_count == 1 and _is_compiling():
            self._postponed_count += 1
            return
        try:
            self._opened_index().rebuild(partition_count)
        except BaseException as error:
            self._recover_from(error)
            raise

    def costliest(self, count: int) -> list[tuple[int, float]]:
        """As `Index.costliest`; the interpreter measures nothing."""
        return [] if self._index is None else self._index.costliest(count)

    def match_batch(self, payload: Payload, now_us: int) -> MatchedRows:
        """Match a checked payload."""
        if self._is_sample_due():
            self.sample.add(payload.header, payload.buffers)
        if self._sampling and self.recent.is_due:
            self.recent.add(payload.header, payload.buffers)
        if self._index is None and (found := self._interpreted(payload, now_us)) is not None:
            return found
        try:
            return self._opened_index().match(payload, now_us)
        except BaseException as error:
            self._recover_from(error)
            raise

    def match_document(self, format: str, document: bytes, now_us: int) -> I4 | I8:
        """Match one event; raises `EventError` if it is refused. The rows are valid until the next call."""
        if self._index is not None and len(document) <= self._document_bytes_max:
            try:
                if self._calls_to_skip:
                    self._calls_to_skip -= 1
                    return self._index.match_document(format, document, now_us)
                if self._is_sample_due():
                    self.sample.add_document(format, document)
                    if self.recent.is_due:
                        self.recent.add(*payload_from_documents(format, [document])[:2])
                return self._index.match_document_timed(format, document, now_us, self._calls_to_skip + 1)
            except BaseException as error:
                self._recover_from(error)
                raise
        payload = payload_from_documents(format, [document])
        check_payload(payload.header, payload.buffers, self._table.limits)
        _, rows, refused = self.match_batch(payload, now_us)
        if refused:
            raise refused.pop(0)  # a local reference would form a cycle with its traceback
        return rows

    def _interpreted(self, payload: Payload, now_us: int) -> MatchedRows | None:
        table, registry = self._table, self._table.registry
        counts = registry.catalogue.counts()
        batch = Batch(payload, table.schema, table.limits, table.reader, counts, registry.version, now_us)
        for limit_s in time_limits(math.inf if self._postponed_count else self._interpreter.spent_s):
            if (found := self._interpreter.match(batch, limit_s, table.epoch)) is not None:
                return found
        return None

    def _recover_from(self, error: BaseException) -> None:
        """Anything but a refusal, Ctrl-C for example, may have left the index half updated."""
        if self._index is not None and not isinstance(error, PubSubError):
            self._index.discard()

    def _is_sample_due(self) -> bool:
        if self._calls_to_skip:
            self._calls_to_skip -= 1
            return False
        # These calls are also the ones that are timed.
        interval = calls_per_sample(self.sample.taken_count) if self._sampling else SAMPLE_INTERVAL
        self._calls_to_skip = interval - 1
        return self._sampling
