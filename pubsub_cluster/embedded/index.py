"""Matching with the compiled kernels, over a layout that is rebuilt when the policy says so."""

import logging
import time
import weakref
from typing import Any, NamedTuple

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.embedded.upkeep import Job, is_large
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import expired_share, last_expiry_us
from pubsub_cluster.shm.index.layout import LayoutView, empty_layout
from pubsub_cluster.system.memory import collection_paused, release_memory
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.policy import BUILD_S_PER_ROW, LEAD_US, BuildPolicy
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.matching.plain import MatchedRows
from pubsub_cluster.workers.matching.visible import VisibleEngine
from pubsub_cluster.workers.swap import SLICE_ROWS

ATTACHED = 1
"""Each layout has a `VisibleEngine` of its own, in which this is its generation."""

TRIMMED_PREDICATES_MIN = 100_000
"""With more, what a build leaves free in the heap would exceed what the rules themselves take."""
log = logging.getLogger("pubsub_cluster.engine")


class _Built(NamedTuple):
    """A layout, and the table's `epoch` and `removed_count` when it was built.

    It lacks expired rows, so it is complete only from the time `since_us` on.
    """

    layout: LayoutView
    epoch: int
    removed_count: int
    since_us: int = INT64_MIN


class Index:
    """Does the work of a cluster's worker and tuner. Call it under the engine's lock.

    Parameters
    ----------
    table : SubscriptionTable
    clock : Clock
    sample : PayloadSample
    loaded : LayoutView, optional
        Of the table's first epoch.

    Attributes
    ----------
    generation : int
        Layouts built so far.
    """

    def __init__(
        self, table: SubscriptionTable, clock: Clock, sample: PayloadSample, loaded: LayoutView | None
    ) -> None:
        self.generation = 0
        self._table, self._clock = table, clock
        self._asked_us = INT64_MAX  # the time of the last call, unless that was the clock's
        self._sample = sample
        self._policy = BuildPolicy()
        self._build_version = 0  # of the last build that was started
        self._built: _Built | None = None
        self._renew_at_us = INT64_MAX  # rows that the layout lacks then begin soon
        self._reader: CatalogueReader | None = None
        self._counts, self._version = table.registry.catalogue.counts(), -1
        if loaded is not None and table.epoch == 0:
            self._built, self._counts, self.generation = _Built(loaded, 0, 0), loaded.counts, 1
            self._build_version = loaded.version
            self._policy.built(0, loaded.counts.rows, BUILD_S_PER_ROW * loaded.counts.rows)
        this = weakref.ref(self)  # a cycle would keep the catalogue mapped
        table.next_index = lambda: None if (index := this()) is None else _Build(index, sample.copy())

    def discard(self) -> None:
        """Make the next call attach the layout again, with an empty delta."""
        self._reader = None

    def rebuild(self, partition_count: int = 1) -> None:
        """Index all subscriptions now."""
        self._table.upkeep.run(self._job(self._sample, partition_count))

    def _now_us(self) -> int:
        """Return the time from which the next calls are expected to ask."""
        return min(self._clock.last_us, self._asked_us)  # a new reading would be too late for this call

    def _latest_us(self) -> int:
        return max(self._clock.peek_us(), INT64_MIN if self._asked_us == INT64_MAX else self._asked_us)

    def _renew(self, now_us: int) -> None:
        """Index the rows that are about to begin; at once, if they have begun."""
        is_late = now_us >= self._renew_at_us + LEAD_US
        if is_late or not self._table.upkeep.is_busy:
            self._policy.reached_horizon()
            (self._try_to_rebuild if is_late else self._build_soon)()

    def _expired_share(self) -> float:
        built = self._built
        assert built is not None
        return expired_share(self._table.reader.columns, built.layout.counts, built.since_us, self._now_us())

    def _job(self, sample: PayloadSample, partition_count: int = 1, now_us: int | None = None) -> Job:
        table, build = self._table, _Build(self, sample, partition_count, now_us)
        snapshot = table.reader, table.registry.catalogue.counts(), table.registry.version

        def steps() -> Job:
            build.prepare(*snapshot)
            yield
            while not build.catch_up(table.registry.catalogue.counts(), table.registry.version):
                yield
            replaced = build.install()
            yield
            replaced.clear()
            if snapshot[1].predicates > TRIMMED_PREDICATES_MIN:
                release_memory()

        return steps()

    def _use(self, built: _Built, matcher: VisibleEngine) -> None:
        table = self._table
        self._reader = None  # until the rest agrees
        self._built, self._removed_count, self._matcher = built, built.removed_count, matcher
        self._single = matcher.single_event_matcher(ATTACHED)
        self._counts, self._version = table.registry.catalogue.counts(), table.registry.version
        self._reader = table.reader

    def costliest(self, count: int) -> list[tuple[int, float]]:
        """Return the costliest live rows since the last build, with their nanoseconds per event."""
        registry = self._table.registry
        if self._reader is not self._table.reader:  # the rows have other numbers now
            return []
        costs = self._matcher.costs(ATTACHED, registry.catalogue.counts(), registry.version)
        ns = costs.ns[:count] / max(costs.event_count, 1)
        return list(zip(costs.rows[:count].tolist(), ns.tolist(), strict=True))

    def match(self, payload: Payload, now_us: int) -> MatchedRows:
        """Match a checked payload; raises `LimitError` for too many matches."""
        self._asked_us = INT64_MAX if now_us == self._clock.last_us else now_us
        self._refresh()
        if now_us >= self._renew_at_us:
            self._renew(now_us)
        if self._built is not None and now_us < self._built.since_us:
            self._policy.looked_back()
            # With all expired rows, because the next call may look further back.
            self._table.upkeep.run(self._job(self._sample, now_us=INT64_MIN))
        try:
            return self._match(payload, now_us)
        except LimitError:
            if self._removed_count == self._table.registry.removed_count:
                raise
        self.rebuild()  # removed rows of the layout counted towards the limit
        return self._match(payload, now_us)

    def match_document(self, format: str, document: bytes, now_us: int) -> I8:
        """Match one event; raises `EventError` or `LimitError`. The rows are valid until the next call."""
        table = self._table
        if self._version != table.registry.version or self._reader is not table.reader:
            self._refresh()
        if now_us >= self._renew_at_us:
            self._renew(now_us)
        event = self._matcher.read_one(document, format, self._counts)
        try:
            rows = self._single.match(event, self._counts, self._version, now_us)
        except LimitError:
            if self._removed_count == table.registry.removed_count:
                raise
        else:
            if len(rows) > self._matcher.matches_max:
                raise too_many_matches(len(rows), self._matcher.matches_max)
            return rows
        self.rebuild()  # as in `match`
        return self.match_document(format, document, now_us)

    def match_document_timed(self, format: str, document: bytes, now_us: int, calls: int) -> I8:
        """As `match_document`, and report the time to the policy as that of so many calls."""
        self._asked_us = INT64_MAX
        self._refresh()
        started_s, self._single.delta_ns = time.thread_time(), 0
        rows = self.match_document(format, document, now_us)
        self._policy.timed(1, time.thread_time() - started_s, self._single.delta_ns / 1e9, calls)
        return rows

    def _match(self, payload: Payload, now_us: int) -> MatchedRows:
        started_s = time.thread_time()
        (offsets, rows, delta_us), refused = self._matcher.match_payload(
            payload, ATTACHED, self._counts, self._version, now_us
        )
        self._policy.timed(len(offsets) - 1, time.thread_time() - started_s, delta_us / 1e6)
        return MatchedRows(offsets, rows, refused)

    def _refresh(self) -> None:
        """Follow the changes of the table, and start a build if that is due."""
        table = self._table
        if table.upkeep.job is not None:
            table.upkeep.advance()
        registry = table.registry
        if self._reader is not table.reader:
            self._reopen()
        elif not table.upkeep.is_busy:
            self._policy.sample_count = self._sample.taken_count
            if self._policy.reason_in_process(registry.version - self._build_version, self._expired_share):
                self._build_soon()
        self._counts, self._version = registry.catalogue.counts(), registry.version

    def _reopen(self) -> None:
        """Match against the table's present catalogue, with the same layout if its rows are still right."""
        table, built = self._table, self._built
        if built is None or built.epoch != table.epoch or self._is_mostly_new():
            self._try_to_rebuild()
        if self._reader is not table.reader:
            if built is None or built.epoch != table.epoch:
                built = _Built(empty_layout(), table.epoch, table.registry.removed_count)
            self._use(built, _attached(table, table.reader, built.layout))

    def _build_soon(self) -> None:
        if is_large(self._table.registry.catalogue.counts()) and not self._is_mostly_new():
            self._table.upkeep.start(self._job(self._sample.copy()), self._built)
        else:
            self._try_to_rebuild()

    def _is_mostly_new(self) -> bool:
        """Return whether so many rows came since the last match that a build is no slower than the delta."""
        return self._table.registry.catalogue.counts().rows > 2 * self._counts.rows

    def _try_to_rebuild(self) -> None:
        try:
            self.rebuild()
        except (PubSubError, MemoryError) as error:
            log.warning("the index was not rebuilt, so matching may be slow: %r", error)


class _Build:
    """The next generation of an index; see `table.NextIndex`."""

    def __init__(
        self, index: Index, sample: PayloadSample, partition_count: int = 1, now_us: int | None = None
    ) -> None:
        registry = index._table.registry
        self._now_us = index._now_us() if now_us is None else now_us
        self._index, self._sample, self._partition_count = index, sample, partition_count
        self._removed_count = registry.removed_count
        self._horizon_us = index._policy.horizon_us(index._latest_us())
        self._indexed = sample.taken_count, registry.live_count
        # Now already, so that a failed build is not repeated at once.
        index._build_version, index._renew_at_us = registry.version, INT64_MAX
        index._policy.built(*self._indexed, index._policy.build_cpu_s)

    @collection_paused()  # the build's temporary objects would set off full ones, which stop all threads
    def prepare(self, reader: CatalogueReader, counts: CatalogueCounts, version: int) -> None:
        started_s, table = time.thread_time(), self._index._table
        self._layout = build_layout(
            reader,
            counts,
            version,
            self._sample.decoded(reader, counts),
            ATTACHED,
            self._partition_count,
            now_us=self._now_us,
            horizon_us=self._horizon_us,
        )
        self._since_us = last_expiry_us(reader.columns, counts.windows, self._now_us)
        self._matcher = _attached(table, reader, self._layout)
        self._matcher.names(counts, reader)  # which the first match would otherwise register
        self._row_count, self._build_s = counts.rows, time.thread_time() - started_s

    def catch_up(self, counts: CatalogueCounts, version: int) -> bool:
        # Keyed rows only: single events need no bitmaps, and building them has no bound.
        self._row_count = min(self._row_count + SLICE_ROWS, counts.rows)
        self._matcher.catch_up(ATTACHED, self._row_count, (0, 1), version)
        return self._row_count == counts.rows

    def install(self) -> list[Any]:
        index = self._index
        replaced = list(vars(index).values())
        built = _Built(self._layout, index._table.epoch, self._removed_count, self._since_us)
        index._use(built, self._matcher)
        index._policy.built(*self._indexed, self._build_s)
        index.generation += 1
        if (until_us := self._layout.complete_until_us) < INT64_MAX:
            index._renew_at_us = until_us - LEAD_US
        log.debug("indexed %d subscriptions in %.3f s", self._indexed[1], self._build_s)
        return replaced


def _attached(table: SubscriptionTable, reader: CatalogueReader, layout: LayoutView) -> VisibleEngine:
    matcher = VisibleEngine(reader, table.schema, table.limits)
    matcher.attach_layout(ATTACHED, layout)
    return matcher
