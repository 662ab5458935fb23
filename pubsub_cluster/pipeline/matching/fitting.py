"""Gives a worker a layout of its own for a part, if the stored one does not fit the job's events or time."""

from __future__ import annotations

import time

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import distant_share, expired_share, last_expiry_us
from pubsub_cluster.shm.index.layout import LayoutView
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.policy import BUILD_S_PER_ROW, BuildPolicy, calls_per_sample
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample

GENERATION = 1
EXPIRED_SHARE_MIN = 0.5
"""From here on a worker's own layout is smaller than what it leaves out of the shared one."""
FITTING_S_PER_ROW = 10 * BUILD_S_PER_ROW
"""A high guess, because every worker repeats the build and a short job cannot earn it back."""
FITTED_ITEMS_MAX = 1_000_000
"""Literals and constants of all of a worker's parts. Beyond this, a copy per worker takes too much memory."""


class FittedLayout:
    """Chooses the layout for each batch of one part.

    Parameters
    ----------
    catalogue : CatalogueReader
    stored : LayoutView
        It has all rows, because a job may ask for any time.
    sample : PayloadSample
        Empty.
    follows_events : bool
        Whether to build for the events' sake, and not only to leave out rows that are not valid.

    Attributes
    ----------
    policy : BuildPolicy
        The caller reports matching times to it.
    """

    def __init__(
        self, catalogue: CatalogueReader, stored: LayoutView, sample: PayloadSample, follows_events: bool
    ) -> None:
        row_s = FITTING_S_PER_ROW if follows_events else BUILD_S_PER_ROW
        self.policy = BuildPolicy(build_cpu_s=row_s * stored.counts.rows)
        self._catalogue, self._stored, self._sample = catalogue, stored, sample
        self._follows_events = follows_events
        self._layout = stored
        self._since_us = INT64_MIN  # the layout lacks the rows that had expired by then
        self._call_count = 0

    def layout_for(self, events: Payload, at_us: int | None) -> LayoutView:
        """Return a layout that is complete at `at_us`, or with None at any time; usually the last one."""
        policy, sample = self.policy, self._sample
        # A build for the earliest time leaves out no row: none has expired, and it has no horizon.
        at_us, last_us = (INT64_MIN, INT64_MAX - 1) if at_us is None else (at_us, at_us)
        if at_us < self._since_us or (
            last_us >= self._layout.complete_until_us and self._layout is not self._stored
        ):
            (policy.looked_back if at_us < self._since_us else policy.reached_horizon)()
            self._layout, self._since_us = self._stored, INT64_MIN
            policy.built(0, self._stored.counts.rows, policy.build_cpu_s)
        self._call_count += 1
        if self._follows_events and self._call_count % calls_per_sample(sample.taken_count) == 0:
            policy.sample_count += sample.add(events.header, events.buffers)
        if policy.reason_in_process(0, lambda: self._invalid_share(at_us)):
            sample.add(events.header, events.buffers)
            self._build(at_us)
        return self._layout

    def _invalid_share(self, at_us: int) -> float:
        share = expired_share(self._catalogue.columns, self._stored.counts, self._since_us, at_us)
        if self._layout is self._stored:
            share += distant_share(
                self._catalogue.columns, self._stored.counts, self.policy.horizon_us(at_us)
            )
        return share if share > EXPIRED_SHARE_MIN else 0.0

    def _build(self, at_us: int) -> None:
        started_s, catalogue, counts = time.thread_time(), self._catalogue, self._stored.counts
        events = self._sample.decoded(catalogue, counts)
        layout = build_layout(
            catalogue,
            counts,
            self._stored.version,
            events,
            GENERATION,
            1,
            now_us=at_us,
            horizon_us=self.policy.horizon_us(at_us),
        )
        self._layout, self._since_us = layout, last_expiry_us(catalogue.columns, counts.windows, at_us)
        self.policy.built(self.policy.sample_count, counts.rows, time.thread_time() - started_s)
