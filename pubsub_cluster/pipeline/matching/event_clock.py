"""Reads each event's own time, so that validity windows can follow it.

The engine has one time for a batch. So it matches as if no rule had a window, and the matches are filtered.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo

import numpy as np

from pubsub_cluster.alerts.attributes import values_of
from pubsub_cluster.alerts.ordering import NO_RANK, NO_SCALE, positions_in, times_us, zone_of
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.timestamps import datetime_us
from pubsub_cluster.pipeline.matching.engine import BatchMatches, PartsEngine
from pubsub_cluster.protocol.batch.payload import Payload

HORIZON_US = datetime_us(datetime(2100, 1, 1, tzinfo=UTC))
"""Stands in for the present, after which no time counts. So no result depends on the day of its job."""


@dataclass(frozen=True)
class EventClock:
    """The attribute with the events' times.

    Attributes
    ----------
    at_us : int
        The time for the windows if `is_fixed`, and of an event that has a version instead of a time.
    takes_versions : bool
        Such an event is valid.
    """

    attribute: str
    schema: Schema
    at_us: int
    is_fixed: bool = False
    takes_versions: bool = False

    @property
    def zone(self) -> tzinfo:
        """That of times without an offset."""
        return zone_of(self.attribute, self.schema)

    def times_us(self, scale: U8, rank: I8) -> I8:
        """Return the time of each position, or `NO_RANK`."""
        return times_us(scale, rank, self.attribute, self.schema, HORIZON_US)

    def within_windows(self, engine: PartsEngine, found: BatchMatches, times_us: I8) -> BatchMatches:
        """Return the matches whose rules are valid, given the time of each event."""
        at_us = np.where((times_us == NO_RANK) | self.is_fixed, self.at_us, times_us)
        return found.where(engine.is_valid(found, at_us))

    def admit(self, engine: PartsEngine, payload: Payload, found: BatchMatches) -> BatchMatches:
        """Refuse the events without a time, and keep the matches that are `within_windows`."""
        # One that is refused only for some rules has the matches of the others.
        unread = found.refused.keys() - set(found.event.tolist() if found.refused else ())
        source = payload.header, payload.buffers, unread, self.attribute
        scale, rank = positions_in(*source, HORIZON_US, self.zone, for_event_time=True)
        times = self.times_us(scale, rank)
        lacks = scale == NO_SCALE if self.takes_versions else times == NO_RANK
        if lacks.any():
            reason, values = self._reason(), values_of(*source)
            errors = {at: EventError(reason, seen=values[at]) for at in np.flatnonzero(lacks).tolist()}
            found = found._replace(refused=errors | found.refused).where(~lacks[found.event])
        return self.within_windows(engine, found, times)

    def _reason(self) -> str:
        if self.takes_versions:
            return f"the event has no time or version in {self.attribute!r}"
        return (
            f"the event has no time in {self.attribute!r}: "
            "a timestamp, a date, ISO text, or an epoch number from September 2001 on"
        )
