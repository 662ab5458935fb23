"""Counts and samples finished batches in bulk, after their replies have been sent.

`flush` runs on the coordinator's timer and before any request that could show a figure, so nobody who asks
sees one that lacks an answered batch.
"""

import logging
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import groupby
from typing import Any

import numpy as np

from pubsub_cluster.coordinator.activity.recorder import ActivityRecorder
from pubsub_cluster.coordinator.events.open_batch import Answered, OpenBatch
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.listeners.match_counters import MatchCounters
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.transport.refusal_log import RefusalLog
from pubsub_cluster.protocol.batch.recent import RecentEvents
from pubsub_cluster.protocol.envelopes import ENVELOPES, unopened_warning
from pubsub_cluster.shm.buffers.counters import CounterWriter
from pubsub_cluster.shm.buffers.results import row_bytes_of
from pubsub_cluster.system.histogram import LatencyHistogram

HELD_SIZE_BYTES_MAX = 4 << 20
"""Payloads and results that may wait for the timer."""
HELD_BATCHES_MAX, HELD_S_MAX = 8, 0.5
"""The timer leaves a few batches for later, because counting one costs almost as much as several."""
STEP_MATCHES = 1 << 17
log = logging.getLogger("pubsub_cluster.coordinator")
SHOWN_S = 3_600.0
"""How long a warning outlasts the last such batch."""


class UnopenedEnvelopes:
    """Counts the batches whose envelopes were matched unopened, by tenant and envelope, for the status."""

    def __init__(self) -> None:
        self._seen: dict[tuple[str, str], tuple[int, float]] = {}

    def add(self, tenant: str, name: Any, now_s: float) -> None:
        """Count a batch. A name that this version does not know is ignored."""
        if type(name) is str and name in ENVELOPES:
            count, last_s = self._seen.get((tenant, name), (0, now_s))
            self._seen[tenant, name] = count + 1 if now_s - last_s < SHOWN_S else 1, now_s

    def status(self, tenant: str | None, now_s: float) -> list[dict[str, Any]]:
        """Return the recent envelopes of one tenant, or of all."""
        counts: Counter[str] = Counter()
        for (sender, name), (count, last_s) in self._seen.items():
            if tenant in (None, sender) and now_s - last_s < SHOWN_S:
                counts[name] += count
        return [
            {"envelope": name, "batch_count": count, "warning": unopened_warning(name, "envelope=")}
            for name, count in counts.most_common()
        ]


@dataclass(kw_only=True, eq=False, repr=False)
class Ledger:
    """What the publish handler has noted, and the statistics that are made of it.

    Attributes
    ----------
    accepted, refused : int
        Publications since the last `flush`.
    latencies_s : list of float
        Of the publications answered since then, also the refused ones.
    """

    count: CounterWriter
    matched: MatchCounters
    activity: ActivityRecorder
    refusals: RefusalLog
    delivery: Dispatcher

    def __post_init__(self) -> None:
        self.latency = LatencyHistogram()
        self.recent: dict[str, RecentEvents] = defaultdict(RecentEvents)  # by tenant
        self.unopened = UnopenedEnvelopes()
        self.accepted = self.refused = self._size_bytes = 0
        self.latencies_s: list[float] = []
        self._finished: list[tuple[OpenBatch, Answered, float]] = []

    def add(self, batch: OpenBatch, answered: Answered, now_s: float) -> None:
        """Note a matched batch."""
        self._finished.append((batch, answered, now_s))
        self._size_bytes += len(batch.result) + batch.group[0].size_bytes * len(batch.group)
        if self._size_bytes > HELD_SIZE_BYTES_MAX:
            self.flush()

    def count_in_steps(self, batch: OpenBatch) -> Steps[None]:
        """Count the matches of a large batch by subscription, which would make `flush` take long."""
        runs, handles = batch.runs_between(0, batch.event_count), batch.catalogue.columns.handle
        batch.is_counted = True  # now, because its other publications may be delivered meanwhile
        second = batch.now_us // 1_000_000
        self.matched.add_bases(runs, handles, second)
        for first in range(runs.bounds[len(runs.tokens)], len(runs.rows), STEP_MATCHES):
            some = runs.rows[first : first + STEP_MATCHES]
            if batch.runs is None:
                self.matched.add_rows(some, handles, batch.event_count, second)
            else:
                self.matched.add(
                    handles.take(some), second, runs.lengths(first, first + len(some)).view(np.uint64)
                )
            yield None

    def tick(self, now_s: float) -> None:
        """Settle, unless only a few recent batches are waiting."""
        self.matched.tick(now_s)
        if not 0 < len(self._finished) <= HELD_BATCHES_MAX or now_s - self._finished[0][2] >= HELD_S_MAX:
            self.flush()

    def flush(self) -> None:
        """Bring all statistics up to date."""
        count = self.count
        if self.accepted or self.latencies_s:
            count.add("batches_accepted", self.accepted)
            count.add("batches_answered", len(self.latencies_s) - self.refused)
            count.add("batches_refused", self.refused)
            self.latency.add_all(self.latencies_s)
            self.accepted, self.refused, self.latencies_s = 0, 0, []
        if not self._finished:
            return
        finished, self._finished, self._size_bytes = self._finished, [], 0
        count.set("notifications_sent", self.delivery.sent)
        count.set("notifications_dropped", self.delivery.dropped)
        try:
            self._count([batch for batch, _, _ in finished])
            self._sample(finished)
            self.activity.add(finished)
        except Exception:  # statistics must never stop the cluster
            log.exception("could not record %d batches", len(finished))

    def _count(self, batches: list[OpenBatch]) -> None:
        errors = [error for batch in batches for error in batch.refused.values()]
        self.count.add("events_matched", sum([batch.event_count for batch in batches]) - len(errors))
        self.count.add("events_refused", len(errors))
        self.count.add("matches", sum([batch.match_count for batch in batches]))
        for error in errors:
            self.refusals.add("events", error["code"], error["condition"])
        for batch in batches:
            if (batch.runs or batch.match_count > STEP_MATCHES) and not batch.is_counted:
                list(self.count_in_steps(batch))  # at once, but without copies of all its matches
        batches = [batch for batch in batches if not batch.is_counted]
        alike = groupby(batches, lambda batch: (batch.catalogue, batch.now_us // 1_000_000))
        for (catalogue, second), group in alike:
            some = list(group)
            rows = b"".join(
                [row_bytes_of(one.result, one.event_count, len(one.group), one.match_count) for one in some]
            )
            if rows:
                handles, event_count = catalogue.columns.handle, sum([one.event_count for one in some])
                self.matched.add_rows(np.frombuffer(rows, np.int32), handles, event_count, second)

    def _sample(self, finished: list[tuple[OpenBatch, Answered, float]]) -> None:
        resting: set[str] = set()
        for _, answered, _ in finished:
            for publication, reply in answered:
                if publication.tenant in resting or reply.error is not None:
                    continue
                recent = self.recent[publication.tenant]
                if recent.is_due:
                    recent.add(publication.form.batch, publication.buffers, len(self.recent))
                else:
                    resting.add(publication.tenant)
