"""Keeps the record that `SharedIndex` readers follow (`shm.index.state`) up to date."""

import logging
import time
from dataclasses import asdict

from pubsub_cluster.base.errors import SegmentError
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.index.state import (
    LEASE_TRUSTED_NS,
    IndexSegments,
    IndexSettings,
    IndexState,
    write_settings,
)
from pubsub_cluster.shm.segments.owner import parse_name, unlink_segment

RETRY_S = 1.0
log = logging.getLogger("pubsub_cluster.coordinator")


class IndexAnnouncer:
    """Writes the record before a change is acknowledged, and before a segment that it names is unlinked."""

    def __init__(self, resources: Resources, registry: Registry, scheduler: Scheduler, clock: Clock) -> None:
        self._resources = resources
        self._registry = registry
        self._scheduler = scheduler
        self._clock = clock
        self._is_started = False
        self._schema: Schema | None = None  # in the newest settings
        self._settings_number, self._settings_segment = 0, ""
        self._retry_at_s: float | None = None

    def start(self) -> None:
        """Write the first record; the catalogue must be complete."""
        time.sleep(LEASE_TRUSTED_NS / 1e9)  # until no reader relies on a killed predecessor
        self._is_started = True
        self._registry.on_change = self._clock.on_injected = self.announce
        self.announce()

    def tick(self, now_s: float) -> None:
        """Try again to store settings that did not fit."""
        if self._retry_at_s is not None and now_s >= self._retry_at_s:
            self.announce()

    def announce(self) -> None:
        """Write the current state."""
        if not self._is_started:
            return
        if self._schema is self._registry.schema:
            self._resources.index_state.write(self._state())
            return
        outdated = self._settings_segment
        self._resources.index_state.write(self._state() if self._store_settings() else None)
        if outdated:
            unlink_segment(outdated)

    def _store_settings(self) -> bool:
        config, schema = self._resources.config, self._registry.schema
        settings = IndexSettings(schema.to_json(), asdict(config.limits), config.injected_clock)
        self._settings_number += 1
        try:
            self._settings_segment = write_settings(settings, self._resources.owner, self._settings_number)
        except SegmentError as error:
            if self._retry_at_s is None:
                log.error("SharedIndex is unavailable until the schema fits into shared memory: %s", error)
            self._retry_at_s = time.monotonic() + RETRY_S
            return False
        self._schema, self._retry_at_s = schema, None
        return True

    def _state(self) -> IndexState:
        registry = self._registry
        generation = self._scheduler.generations[self._scheduler.current]
        catalogue = parse_name(generation.catalogue)
        assert catalogue is not None and generation.catalogue == registry.catalogue.name
        base_rows = generation.base_counts[0] if generation.number else 0
        segments = IndexSegments(self._settings_number, catalogue.generation, generation.number, base_rows)
        return IndexState(segments, registry.version, self._clock.last_us, registry.catalogue.counts())
