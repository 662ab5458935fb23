"""Matches one tenant's events against one mapped layout and its catalogue."""

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import prefix_of, tenant_key
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.embedded.compiling import is_compiling
from pubsub_cluster.embedded.interpreter import Interpreter
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Payload, check_payload
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.layout import attach_layout
from pubsub_cluster.shm.index.state import IndexState, read_settings
from pubsub_cluster.shm.segments.owner import Owner, SegmentName
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.matching.ids import RowIds
from pubsub_cluster.workers.matching.plain import COMPILING_S, Batch, MatchedRows
from pubsub_cluster.workers.matching.visible import VisibleEngine
from pubsub_cluster.workers.messages import ReaderWork


class View:
    """The segments that a record names; raises `SegmentError` if one is gone. Not thread-safe.

    Attributes
    ----------
    state : IndexState
    schema : Schema
    limits : Limits
    injected_clock : bool
    """

    def __init__(self, owner: Owner, state: IndexState, tenant: str) -> None:
        segments = state.segments
        settings = read_settings(owner, segments.settings)
        catalogue = CatalogueReader.attach(str(SegmentName(owner, "catalogue", segments.catalogue)))
        layout = (
            attach_layout(str(SegmentName(owner, "layout", segments.layout))) if segments.layout else None
        )
        catalogue.close()
        self.schema, self.limits = Schema.from_json(settings.schema), Limits(**settings.limits)
        self.injected_clock = settings.injected_clock
        self._matches_max = self.limits.matches_per_batch_max
        self._document_bytes_max = self.limits.batch_size_bytes_max - 16  # a batch of one has two offsets
        self._catalogue, self._layout = catalogue, layout
        self._engine = VisibleEngine(catalogue, self.schema, self.limits)
        self._tenants = self._engine.visibility.tenants
        self._handles = catalogue.columns.handle
        self._ids = RowIds(catalogue, len(prefix_of(tenant)))
        self._key = tenant_key(tenant)
        self.state = state
        self._has_tenants = False
        self._interpreter: Interpreter | None = Interpreter()  # until there are kernels
        if not is_compiling():
            self._use_kernels()

    def _use_kernels(self) -> None:
        segments = self.state.segments
        if (layout := self._layout) is not None:
            counts = layout.counts._replace(rows=segments.base_rows)
            self._engine.attach_layout(segments.layout, layout, counts)
        self._single = self._engine.single_event_matcher(segments.layout)
        self._interpreter = None

    def advance(self, state: IndexState) -> None:
        """Take a record that names the same segments. Matching needs at least one."""
        self.state = state
        self._has_tenants = self._tenants.follow(state.counts.owners) or bool(self._key)

    def take_delta_ns(self) -> int:
        """Return the time spent in the delta since the last call."""
        if self._interpreter is not None:
            return 0
        spent_ns, self._single.delta_ns = self._single.delta_ns, 0
        return spent_ns

    def count_work(self, payload: Payload) -> ReaderWork | None:
        """Return what the layout does for the events of a checked payload; None if it does not run."""
        segments, _, _, counts = self.state
        if not segments.layout or self._interpreter is not None:
            return None
        events = self._engine.read(payload.header, payload.buffers, counts)
        if (keys := self._keys(payload)) is not None:
            events.set_tenants(keys)
        seen = self._engine.observe(events, segments.layout, events.event_count)
        return ReaderWork(segments.layout, tuple((seen.work.sum(axis=0) / seen.event_count).tolist()))

    def _keys(self, payload: Payload) -> I8 | None:
        return np.full(payload.header["event_count"], self._key, np.int64) if self._has_tenants else None

    def match_document(self, format: str, document: bytes, now_us: int) -> list[str]:
        """Return the ids that match one event; raises `EventError` or `LimitError`."""
        if len(document) > self._document_bytes_max:
            check_payload(*payload_from_documents(format, [document])[:2], self.limits)
        if self._interpreter is not None:
            found = self.match_payload(payload_from_documents(format, [document]), now_us, True)
            if found.refused:
                raise found.refused.pop(0)  # a local reference would form a cycle with its traceback
            return found.ids or []
        _, version, _, counts = self.state
        event = self._engine.read_one(document, format, counts)
        tenants = self._tenants if self._has_tenants else None
        rows = self._single.match(event, counts, version, now_us, tenants, self._key)
        if not len(rows):
            return []
        if len(rows) > self._matches_max:
            raise too_many_matches(len(rows), self._matches_max)
        return self._ids.of(rows)

    def match_payload(self, payload: Payload, now_us: int, ids: bool) -> Matches:
        """Match a checked payload; raises `LimitError` for too many matches."""
        segments, version, _, counts = self.state
        if self._interpreter is not None and (found := self._interpreted(self._interpreter, payload, now_us)):
            offsets, rows, refused = found
        else:
            (offsets, rows, delta_us), refused = self._engine.match_payload(
                payload, segments.layout, counts, version, now_us, self._keys(payload)
            )
            self._single.delta_ns += 1_000 * delta_us
        ids_of = self._ids.of if self._interpreter is None else self._ids.without_kernel
        return Matches(
            len(offsets) - 1,
            len(rows),
            offsets,
            self._handles.take(rows),
            offsets[1:] - offsets[:-1],
            {**refused, **payload.refused},
            segments.layout,
            version,
            ids_of(rows.astype(np.int64)) if ids else None,
        )

    def _interpreted(self, interpreter: Interpreter, payload: Payload, now_us: int) -> MatchedRows | None:
        """Return the matches, or switch to the kernels and return None."""
        _, version, _, counts = self.state
        tenants = None if (keys := self._keys(payload)) is None else (self._tenants, keys.tolist())
        batch = Batch(payload, self.schema, self.limits, self._catalogue, counts, version, now_us, tenants)
        if is_compiling() and (found := interpreter.match(batch, COMPILING_S)) is not None:
            return found
        self._use_kernels()
        return None
