"""Sends the tuner samples of events and requests for builds, and installs the layouts that it builds.

The tuner runs in a process of its own, so the coordinator never waits for a build. To give it a sample
without copying, the coordinator lends it the slab chunk of a matched batch. `rebuild_policy` says when a
build is due. A finished layout goes to the scheduler, which binds batches to it once the workers have mapped
it.
"""

import logging
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from pubsub_cluster.base.errors import SegmentError, error_from_dict
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.coordinator.config import LAYOUT_ENGINE
from pubsub_cluster.coordinator.events.open_batch import OpenBatch
from pubsub_cluster.coordinator.events.publish_queue import joined
from pubsub_cluster.coordinator.listeners.multicast.groups import GroupingInput, GroupManager
from pubsub_cluster.coordinator.listeners.multicast.sender import Multicast
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.runner import Runner
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut, Instruction
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.transport.backend import Backend
from pubsub_cluster.coordinator.tuning.catalogue_compaction import CatalogueCompactor
from pubsub_cluster.coordinator.tuning.rebuild_policy import LOOK_INTERVAL_S
from pubsub_cluster.coordinator.tuning.self_check import SelfCheck
from pubsub_cluster.coordinator.tuning.settings import RuntimeSettings
from pubsub_cluster.coordinator.tuning.tuner_state import BUILD_KEYS, RESTART, Build, TunerState
from pubsub_cluster.health.feeds.messages import CheckFeeds, FeedFaults
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.registry.index_cache import CachedIndex
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.catalogue.expiry import expired_share
from pubsub_cluster.shm.index.layout import LAYOUT_INFO, layout_lengths, move_layout
from pubsub_cluster.shm.segments.owner import free_shared_bytes
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import event
from pubsub_cluster.system.memory import release_memory
from pubsub_cluster.tuner import messages as wire
from pubsub_cluster.tuner.dead_bytes import catalogue_bytes
from pubsub_cluster.tuner.policy import LEAD_US

log = logging.getLogger("pubsub_cluster.coordinator")


@dataclass(kw_only=True, eq=False, repr=False)
class LayoutBuildService:
    """Sends the tuner samples and build requests, and installs the layouts that it builds."""

    resources: Resources
    backend: Backend
    scheduler: Scheduler
    registry: Registry
    tuner: TunerState
    runtime_settings: RuntimeSettings
    self_check: SelfCheck
    groups: GroupManager
    multicast: Multicast
    runner: Runner
    carry_out: CarryOut
    is_publishing: Callable[[float], bool]  # catalogue compaction is throttled while it returns True

    def __post_init__(self) -> None:
        self._removed_seen = 0
        self._clock_us = INT64_MIN  # when a build was last considered
        self._built_us = INT64_MIN  # the newest layout lacks the rows that had expired by then
        self._complete_until_us = math.inf  # of the active layout
        self._count_expired_at_s = 0.0
        self.epochs = CatalogueCompactor(
            self.registry,
            self.scheduler,
            self.runner,
            self.carry_out,
            self._moved,
            self._failed,
            self.is_publishing,
        )

    def sample_or_release(self, batch: OpenBatch, now_s: float) -> None:
        """Lend a matched batch's chunk to the tuner if it needs a sample; otherwise free the chunk."""
        slab, chunk_idx = self.resources.slab, batch.chunk_idx
        if not self.tuner.wants_sample(batch.event_count, now_s):
            if chunk_idx is not None:
                slab.release(chunk_idx)
            return
        chunk_idx = slab.place(*joined(batch.group)) if chunk_idx is None else chunk_idx
        if chunk_idx is not None:
            self.backend.send_tuner(self.tuner.lend(chunk_idx, now_s, self.self_check.pick(batch, now_s)))

    def on_tuner_message(self, message: wire.FromTuner, now_s: float) -> None:
        """Handle a message from the tuner."""
        tuner = self.tuner
        match message:
            case wire.TunerHello():
                setup = self.resources.tuner_setup(self.registry.schema)
                self.backend.send_tuner(setup)
            case wire.TunerReady():
                tuner.ready = True
                self.runtime_settings.tell_tuner()
            case wire.Measured(constants):
                tuner.constants = constants
            case wire.SampleTaken():
                self.self_check.on_sample(message)
                chunk_idx = tuner.taken_back(message)
                if chunk_idx is not None:
                    self.resources.slab.release(chunk_idx)
                self._check_feeds(message.has_feed_doubts)
            case wire.ReportsTaken():
                tuner.reports_taken(message)
                self._check_feeds(message.has_feed_doubts)
            case FeedFaults():
                tuner.feed_faults = message
            case wire.Built():
                tuner.built(message, now_s)
                self.runtime_settings.layout_built()
                self._built(message)
            case wire.BuildFailed():
                self._failed(message)
            case wire.GroupsFormed():
                self.groups.formed(message, now_s)
            case wire.GroupsFailed():
                self.groups.failed(message, now_s)
            case wire.TunerHeartbeat():
                self._check_feeds(is_sampled=False)

    def _check_feeds(self, is_sampled: bool) -> None:
        """Have the tuner compare its sampled events with the rules, or renew its last answer."""
        last, catalogue = self.tuner.feed_faults, self.registry.catalogue
        if (is_sampled or last.found or not last.is_complete) and not self.epochs.busy:
            state = tuple(catalogue.counts()), self.registry.version, catalogue.name
            self.backend.send_tuner(CheckFeeds(*state, self._clock_us))

    def adopt(self, built: wire.Built, reason: str, now_s: float) -> None:
        """Install a prebuilt layout as if the tuner had built it."""
        self.tuner.building = Build(built.generation, reason, now_s)
        self.tuner.next_generation = built.generation + 1
        self.on_tuner_message(built, now_s)

    def resume(self, cached: CachedIndex | None) -> bool:
        """Make the layout from before a restart the first generation; return whether there is one."""
        if cached is None:
            return False
        layout, number = cached.layout, self.tuner.next_generation
        info = layout.info.copy()
        info[LAYOUT_INFO.index("generation")] = number
        try:
            segment = move_layout(
                list(layout._replace(info=info)), layout_lengths(layout), number, self.resources.owner
            )
        except SegmentError as error:
            log.warning("cannot use the stored index; building a new one: %s", error)
            return False
        name = segment.name
        segment.close()
        summary = {key: value for key, value in cached.summary.items() if key not in BUILD_KEYS}
        cost: list[float] = layout.partition_cost.tolist()
        self.adopt(
            wire.Built(number, name, tuple(layout.counts), layout.version, cost, summary),
            RESTART,
            time.monotonic(),
        )
        self.carry_out(self.scheduler.activate_pending())
        return True

    def fold(self, clock: Clock, now_s: float) -> None:
        """Ask for a generation if one is due."""
        self._clock_us = clock.last_us
        if self.epochs.busy:  # one after the other
            return
        if self.resources.config.engine != LAYOUT_ENGINE:  # it has no generations
            return
        clock_us, policy = clock.last_us, self.tuner.policy
        policy.has_rows_starting = self._complete_until_us <= clock.peek_us() + LEAD_US
        layout = self.scheduler.generations[self.scheduler.current]
        if layout.number and now_s >= self._count_expired_at_s:
            self._count_expired_at_s = now_s + LOOK_INTERVAL_S
            indexed = CatalogueCounts(*layout.base_counts)
            columns = self.registry.catalogue.columns
            self.tuner.policy.expired_share = expired_share(columns, indexed, self._built_us, clock_us)
        moment = (self.registry.version, clock_us)
        pending = self.scheduler.pending is not None
        request = self.tuner.fold(self.registry.catalogue, *moment, pending, now_s)
        if request is not None:
            self._built_us = clock_us
            if not clock.is_injected:  # that one may jump at any batch, with no time for a build
                request = msgspec.structs.replace(request, horizon_us=policy.horizon_us(clock.peek_us()))
            self.backend.send_tuner(request)

    def form_groups(self, now_s: float) -> None:
        """Request multicast groups if due, and offer finished ones."""
        tuner = self.tuner
        is_used = self.multicast.threshold is not None
        if is_used and tuner.ready and tuner.building is None and not self.epochs.busy:
            registry, layout = self.registry, self.scheduler.current
            situation = GroupingInput(registry.catalogue, registry.version, layout, tuner.policy.sample_count)
            request = self.groups.wanted(situation, now_s)
            if request is not None:
                self.backend.send_tuner(request)
        tuner.grouping_since_s = self.groups.asked_at_s
        self.multicast.invite(self.groups.offer(now_s), now_s)

    def published(self, generation: int) -> None:
        """Record that a generation became active."""
        self.resources.count.add("generations", 1)
        base_rows = self.scheduler.generations[generation].base_counts[0]
        self.registry.base_rows = base_rows
        self._complete_until_us = self.tuner.summary.get("complete_until_us", math.inf)
        self.tuner.policy.published(base_rows, time.monotonic())
        extra = event("swapped", generation=generation, rows=base_rows)
        log.info("swapped to index generation %d: rows=%d", generation, base_rows, extra=extra)
        release_memory()

    def refused(self, generation: int, error: dict[str, Any], now_s: float) -> list[Instruction]:
        """Handle a failure to map a generation, abandoning its compaction if it has one."""
        if generation != self.scheduler.pending:
            return []
        if self.scheduler.is_held:
            return self.epochs.refused(error_from_dict(error))
        self.tuner.refused(generation, error, now_s)
        return []

    def unlinked(self, segment: str) -> None:
        """Ask the tuner to drop an unlinked segment."""
        self.backend.send_tuner(wire.DropSegment(segment))

    def catalogue_changed(self) -> None:
        """Report applied changes to the rebuild policy."""
        registry = self.registry
        newly, self._removed_seen = registry.removed_in_base - self._removed_seen, registry.removed_in_base
        counts, policy = registry.catalogue.counts(), self.tuner.policy
        policy.changed(counts.rows, time.monotonic(), newly, registry.dead_count)
        if not registry.dead_count:
            policy.dead_bytes.all_live()
            return
        policy.dead_bytes.grown(catalogue_bytes(counts), counts.rows, registry.dead_count)
        if policy.dead_bytes.estimate and (free_bytes := free_shared_bytes()) is not None:
            policy.free_bytes = free_bytes

    @fault_point("epoch.built")
    def _built(self, message: wire.Built) -> None:
        built = (message.generation, message.segment, message.counts, message.version)
        scheduler, catalogue = self.scheduler, message.catalogue_segment
        self.carry_out(scheduler.layout_built(*built, message.partition_cost, catalogue))
        if catalogue:
            self.carry_out(self.epochs.begin(message))

    def _failed(self, message: wire.BuildFailed) -> None:
        log.error("generation %d failed: %s", message.generation, message.error)
        self.tuner.failed(message, time.monotonic())

    def _moved(self) -> None:
        self.resources.take_catalogue(self.registry.catalogue)
        self.tuner.moved()
        self.catalogue_changed()
