"""The coordinator's view of the tuner process: its borrowed chunk and its build in progress.

The tuner borrows slab chunks to sample events and builds one generation at a time. If it dies, the chunk is
reclaimed, partial segments are removed and it is restarted. The active generation is unaffected.
"""

from dataclasses import dataclass, field
from typing import Any, TypeAlias

import numpy as np

from pubsub_cluster.base.backoff import backoff_s
from pubsub_cluster.coordinator.tuning.rebuild_policy import CAN_WAIT, RebuildPolicy
from pubsub_cluster.health.feeds.messages import FeedFaults
from pubsub_cluster.health.status import FEED_FAULTS
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.catalogue.rows import is_removed
from pubsub_cluster.shm.catalogue.store import FIRST_EPOCH, CatalogueColumns
from pubsub_cluster.shm.segments.owner import Owner, SegmentName, unlink_segment
from pubsub_cluster.tuner import messages as wire
from pubsub_cluster.tuner.messages import CREATED, REMOVED

SAMPLE_INTERVAL_S = 1.0
"""Sampling is infrequent because waking the tuner costs more than matching a single event."""
FIRST_SAMPLES, FIRST_SAMPLES_INTERVAL_S = 1_536, 0.05
HURRIED_EVENTS_MIN = 32
"""Batches of at least this size are sampled more often at first, since a small sample gives poor tables. For
smaller batches that is not worth the overhead."""
LOOKED_AT_ROWS_MAX = 16_384  # sample size; scanning ten million rows takes tens of milliseconds
RESPAWN_DELAY_S = 0.5
FAILURE_PAUSE_S_MAX = 60.0
EPOCH_PAUSE_S_MAX = 600.0
SILENCE_S_MAX = 30.0  # an idle tuner sends a heartbeat every second
BUILD_S_MAX = 900.0
HISTORY_LENGTH = 64
RESTART = "restart"  # the reason of a layout that was stored
BUILD_KEYS = ("generation", "reason", "seconds", "version", "epoch")
"""What `TunerState.built` adds to the tuner's summary."""
Record: TypeAlias = dict[str, Any]
DECISIONS_MAX = 4_096  # in the history, which each `tune show` sends whole
_UNPLANNED = {REMOVED: "no subscription fits it", CREATED: "subscriptions fit it"}


@dataclass(slots=True)
class Build:
    """A generation being built."""

    generation: int
    reason: str
    started_s: float
    epoch: int = 0


@dataclass(slots=True)
class TunerState:
    """State of the tuner.

    Attributes
    ----------
    owner : Owner
        Owner of the segments that the tuner creates.
    policy : RebuildPolicy
    grouping_since_s : float or None
        Time of the pending grouping request.
    """

    owner: Owner
    policy: RebuildPolicy
    ready: bool = False
    lent_chunk: int | None = None
    has_reports: bool = False  # of readers, not yet taken
    sampled_at_s: float = 0.0
    building: Build | None = None
    next_generation: int = 1
    next_epoch: int = FIRST_EPOCH + 1
    restarts: int = 0
    failures: int = 0
    epoch_failures: int = 0
    paused_until_s: float = 0.0
    heard_at_s: float = 0.0
    grouping_since_s: float | None = None
    builds_failed: int = 0
    history: list[dict[str, Any]] = field(default_factory=list)
    summary: dict[str, Any] = field(default_factory=dict)
    constants: dict[str, float] = field(default_factory=dict)
    feed_faults: FeedFaults = field(default_factory=lambda: FeedFaults({}, True))

    def feed_status(self, tenant: str | None) -> dict[str, list[dict[str, str]]]:
        """Return the findings on the feed of a tenant, or of all, for each of `FEED_FAULTS`."""
        found = {kind: self.feed_faults.found.get(kind, ()) for kind in FEED_FAULTS}
        return {
            kind: [{"tenant": own, "attribute": name} for own, name in pairs if tenant in (None, own)]
            for kind, pairs in found.items()
        }

    def wants_sample(self, event_count: int, now_s: float) -> bool:
        """Return whether to lend the tuner the batch just matched."""
        interval_s = self.sample_interval_s(event_count >= HURRIED_EVENTS_MIN)
        return self.ready and self.lent_chunk is None and now_s - self.sampled_at_s >= interval_s

    def sample_interval_s(self, may_hurry: bool) -> float:
        """Return the least time between two samples of one source."""
        hurries = may_hurry and self.policy.sample_count < FIRST_SAMPLES
        return FIRST_SAMPLES_INTERVAL_S if hurries or self.policy.drift.needs_samples else SAMPLE_INTERVAL_S

    def observed(self, cost_ratio: float | None, now_s: float) -> None:
        """Record the newest layout's `LayoutReports.cost_ratio`."""
        if cost_ratio is not None and self.building is None and self.policy.samples_count:
            self.policy.drift.observed(cost_ratio, self.policy.sample_count, now_s)

    def lend(self, chunk_idx: int, now_s: float, check: wire.Check | None = None) -> wire.Sample:
        """Lend a chunk until `taken_back`; an answer of its batch may be checked too."""
        self.lent_chunk, self.sampled_at_s = chunk_idx, now_s
        return wire.Sample(chunk_idx, check)

    def taken_back(self, message: wire.SampleTaken) -> int | None:
        """The tuner is done with the chunk; return it for release."""
        self._sampled(message)
        chunk_idx, self.lent_chunk = self.lent_chunk, None
        return chunk_idx

    def reports_taken(self, message: wire.ReportsTaken) -> None:
        """The tuner is done with the readers' reports."""
        self._sampled(message)
        self.has_reports = False

    def _sampled(self, message: wire.SampleTaken | wire.ReportsTaken) -> None:
        self.policy.sample_count = message.held_count
        self.policy.sampled_since_build += message.event_count
        self.policy.drift.sampled(message.event_count)

    def fold(
        self, catalogue: CatalogueWriter, version: int, now_us: int, pending: bool, now_s: float
    ) -> wire.BuildLayout | None:
        """Return the request for a new generation if one is due; `pending`: one is still being attached.

        The build also compacts the catalogue if enough rows are removed at `version` or expired at `now_us`.
        """
        if not self.ready or self.building is not None or pending or now_s < self.paused_until_s:
            return None
        counts = catalogue.counts()

        def live_from(row: int) -> int:
            return estimate_live(catalogue.columns, row, counts.rows, version)

        reason = self.policy.reason(now_s, live_from)
        if reason is None:
            return None
        epoch = self.next_epoch if self.policy.reclaims(now_s) else 0
        self.building = Build(self.next_generation, reason, now_s, epoch)
        self.next_generation += 1
        self.next_epoch += bool(epoch)
        has_drifted, is_asked = self.policy.drift.needs_build, self.policy.asked
        self.policy.started()
        named = self.building.generation, tuple(counts), version, catalogue.name
        # A retry is urgent: the failure may have been CPU starvation.
        can_wait = reason in CAN_WAIT and not self.failures
        return wire.BuildLayout(*named, epoch, now_us, can_wait, has_drifted, is_asked=is_asked)

    def built(self, message: wire.Built, now_s: float) -> None:
        """Record a completed build."""
        build, self.building = self.building, None
        self.failures = 0
        self.policy.build_s = now_s - build.started_s if build else 0.0
        self.policy.build_cpu_s = message.summary.get("build_cpu_ms", 0) / 1e3
        record = {
            "generation": message.generation,
            "reason": build.reason if build else "",
            "seconds": round(now_s - build.started_s, 3) if build else 0.0,
            "version": message.version,
            "epoch": build.epoch if build else 0,
            **message.summary,
        }
        # A restart takes the stored index over, and decides nothing.
        record["decisions"] = [] if record["reason"] == RESTART else all_decisions(self.summary, record)
        brief = {name: value for name, value in record.items() if name != "tables"}
        self.history = trimmed_history([*self.history[1 - HISTORY_LENGTH :], brief])
        self.summary = record

    def failed(self, message: wire.BuildFailed, now_s: float) -> None:
        """Record a failed build and retry with backoff.

        A failed compaction is retried as a plain build, since matching speed matters more than space.
        """
        if self.building is None or self.building.epoch:
            self._pause_epochs(now_s)
        else:
            self._pause(now_s)
        self.building = None
        self.builds_failed += 1
        record = {"generation": message.generation, "error": message.error}
        self.history = [*self.history[1 - HISTORY_LENGTH :], record]

    def moved(self) -> None:
        """A new epoch is active."""
        self.epoch_failures = 0
        self.policy.dead_bytes.moved()

    def _pause_epochs(self, now_s: float) -> None:
        self.epoch_failures += 1
        self.policy.reclaim_from_s = now_s + backoff_s(self.epoch_failures, 10.0, EPOCH_PAUSE_S_MAX)

    def refused(self, generation: int, error: dict[str, Any], now_s: float) -> None:
        """Rebuild, with backoff, a generation that a worker could not map."""
        self._pause(now_s)
        self.policy.asked = True
        self.builds_failed += 1
        record = {"generation": generation, "error": error}
        self.history = [*self.history[1 - HISTORY_LENGTH :], record]

    def _pause(self, now_s: float) -> None:
        self.failures += 1
        self.paused_until_s = now_s + backoff_s(self.failures, 2.0, FAILURE_PAUSE_S_MAX)

    def hangs(self, now_s: float) -> bool:
        """Return whether the tuner has exceeded its build or heartbeat timeout."""
        if not self.ready:
            return False
        if self.building is not None:
            return now_s - self.building.started_s > BUILD_S_MAX
        if self.grouping_since_s is not None:
            return now_s - self.grouping_since_s > BUILD_S_MAX
        return now_s - self.heard_at_s > SILENCE_S_MAX

    def died(self, now_s: float) -> int | None:
        """The process is gone; return the chunk that it had borrowed."""
        if self.building is not None:
            self._pause(now_s)
            if self.building.epoch:
                self._pause_epochs(now_s)
            self.builds_failed += 1
            # Remove any partially written segment.
            unlink_segment(str(SegmentName(self.owner, "layout", self.building.generation)))
            for kind in ("catalogue", "moved"):
                if self.building.epoch:
                    unlink_segment(str(SegmentName(self.owner, kind, self.building.epoch)))
            self.policy.asked = True
        self.building = self.grouping_since_s = None
        self.ready = self.has_reports = False
        self.restarts += 1
        self.policy.sample_count = self.policy.built_sample_count = 0
        chunk_idx, self.lent_chunk = self.lent_chunk, None
        return chunk_idx


def estimate_live(columns: CatalogueColumns, first: int, stop: int, version: int) -> int:
    """Estimate the live rows in [first, stop) at `version`; exact for small ranges."""
    step = (stop - first) // LOOKED_AT_ROWS_MAX + 1
    return step * int(np.count_nonzero(~is_removed(columns, slice(first, stop, step), version)))


def all_decisions(before: Record, after: Record) -> list[Record]:
    """Return the decisions of the layout summary `after`, with one for each table that has come or gone.

    Only the dynamic algorithm decides table by table. The comparison also finds what the greedy algorithm has
    changed, even if the tuner has restarted and knows no earlier tables.
    """
    decided: list[Record] = after.get("decisions", [])
    known = {(one["kind"], frozenset(one["attributes"])) for one in decided}
    old, new = _tables(before), _tables(after)
    # A threshold may remove a table of the greedy choice before any index has it.
    existing = known | {(CREATED, frozenset(table["attributes"])) for table in old.values()}
    decided = [
        one
        for one in decided
        if one["kind"] != REMOVED or (CREATED, frozenset(one["attributes"])) in existing
    ]
    anew, changes = after.get("tables_chosen_anew"), []
    for kind, own, other in (REMOVED, old, new), (CREATED, new, old):
        reason = f"all tables were chosen anew: {anew}" if anew else _UNPLANNED[kind]
        changes += [
            {"kind": kind, "attributes": table["attributes"], "slices": table["slices"]}
            | {"moved": table["clauses"], "reason": reason}
            for key, table in own.items()
            if key not in other and (kind, frozenset(table["attributes"])) not in known
        ]
    return changes + decided


def trimmed_history(history: list[Record]) -> list[Record]:
    """Leave out the oldest builds while there are more than `DECISIONS_MAX` decisions; the newest stays."""
    while len(history) > 1 and sum(len(one.get("decisions", ())) for one in history) > DECISIONS_MAX:
        history = history[1:]
    return history


def _tables(summary: Record) -> dict[frozenset[tuple[str, bool]], Record]:
    """Key the tables by their attributes, and whether each is indexed by range."""
    return {
        frozenset(zip(table["attributes"], map(bool, table["slices"]), strict=True)): table
        for table in summary.get("tables", [])
    }
