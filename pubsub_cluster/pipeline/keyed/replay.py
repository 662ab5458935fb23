"""The task of a backtest: it decides as if each event had arrived alone, at its own time.

All events of a key are at hand, so there is no state and no event is late. Cooldowns and holds are those of
`event_time`. The clock of the decision stands still, so the events' times must also say when a key expires.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import pyarrow as pa

from pubsub_cluster.alerts.columns import NO_KEY
from pubsub_cluster.alerts.ordering import NO_RANK
from pubsub_cluster.alerts.transitions import SECOND_US
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.pipeline.keyed.event_rows import HASH, SCALE, TIME_RANK
from pubsub_cluster.pipeline.keyed.lookup import Lookup
from pubsub_cluster.pipeline.keyed.ordering import in_order
from pubsub_cluster.pipeline.keyed.pieces import Group
from pubsub_cluster.pipeline.keyed.records import RECORD
from pubsub_cluster.pipeline.keyed.task import Decider
from pubsub_cluster.pipeline.matching.engine import engine_of
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.reporting import Reporter

WITHOUT_KEY = "Some events have no key, so each of their matches is reported. Check the name of `key`."


@dataclass(frozen=True)
class Replayer(Decider):
    """Its `settings` have `event_time`. It yields only rejects, and rows with `ALERTS`."""

    clock: EventClock = field(kw_only=True)
    reporter: Reporter = field(kw_only=True)

    @cached_property
    def _lookup(self) -> Lookup:
        return Lookup(engine_of(self.selection), self.limits, None)

    def _decide_group(self, group: Group, figures: Counter[str]) -> Iterator[pa.RecordBatch]:
        positions, known, counted = group.positions(), np.zeros(0, RECORD), Counter[str]()
        order = in_order(positions, known, self.settings.order_by, 0, counted)[0]
        keys, last_s = positions[HASH].to_numpy().view(np.uint64)[order], 0
        if counted["without_key"]:
            self.reporter.report([WITHOUT_KEY])
        for places, events in group.pieces(order):
            sequences = (places - keys.searchsorted(keys[places])) * (keys[places] != NO_KEY)
            seconds = -(-self._times_us(events, counted) // SECOND_US)
            follows_expiry = (np.diff(seconds, prepend=last_s) > self.settings.ttl_s) & (sequences > 0)
            known, last_s = known[known["key"] == keys[places[0]]], seconds[-1]
            known, _ = yield from self._decide(events, sequences, known, counted, None, follows_expiry)

    def _times_us(self, events: pa.RecordBatch, figures: Counter[str]) -> I8:
        times_us = self.clock.times_us(events[SCALE].to_numpy().view(np.uint64), events[TIME_RANK].to_numpy())
        return np.where(times_us == NO_RANK, self.clock.at_us, times_us)
