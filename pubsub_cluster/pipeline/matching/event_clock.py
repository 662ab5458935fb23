"""Reads each event's own time, so that validity windows can follow it.

The engine has one time for a batch. So it matches as if no rule had a window, and the matches are filtered.
"""

from collections.abc import Collection
from datetime import UTC, datetime, tzinfo
from typing import Literal, NamedTuple

import numpy as np

from pubsub_cluster.alerts.attributes import values_of
from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.ordering import NO_RANK, NO_SCALE, Positions, positions_in, times_us
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.timestamps import datetime_us
from pubsub_cluster.pipeline.matching.engine import BatchMatches, PartsEngine
from pubsub_cluster.protocol.batch.payload import Payload

HORIZON_US = datetime_us(datetime(2100, 1, 1, tzinfo=UTC))
"""Stands in for the present, after which no time counts. So no result depends on the day of its job."""


class EventClock(NamedTuple):
    """The attribute with the events' times.

    Attributes
    ----------
    zone : tzinfo
        That of times without an offset.
    at_us : int
        The time for the windows if `is_fixed`, and of an event that has no time.
    needs : {"time", "version", None}
        What an event must at least have to be valid.
    leaves_windows : bool
        `admit` keeps the matches that are not `within_windows`.
    """

    attribute: str
    schema: Schema
    zone: tzinfo
    at_us: int
    is_fixed: bool = False
    needs: Literal["time", "version"] | None = "time"
    leaves_windows: bool = False

    def positions(self, payload: Payload, refused: Collection[int] = ()) -> Positions:
        """Return those of some events."""
        return positions_in(*payload[:2], refused, self.attribute, HORIZON_US, self.zone, for_event_time=True)

    def times_us(self, scale: U8, rank: I8) -> I8:
        """Return the time of each position, or `NO_RANK`."""
        return times_us(scale, rank, self.attribute, self.schema, HORIZON_US)

    def within_windows(self, engine: PartsEngine, found: BatchMatches, times_us: I8) -> Mask:
        """Return which matches have valid rules, given the time of each event."""
        return engine.is_valid(found, np.where((times_us == NO_RANK) | self.is_fixed, self.at_us, times_us))

    def admit(self, engine: PartsEngine, payload: Payload, found: BatchMatches) -> BatchMatches:
        """Refuse the events that lack what it `needs`, and keep the matches that are `within_windows`."""
        filters = engine.has_windows and not self.leaves_windows
        if not (self.needs or filters):
            return found
        # One that is refused only for some rules has the matches of the others.
        unread = found.refused.keys() - set(found.event.tolist() if found.refused else ())
        times = self.times_us(*(positions := self.positions(payload, unread)))
        lacks = times == NO_RANK if self.needs == "time" else positions.scale == NO_SCALE
        if self.needs and lacks.any():
            reason, values = self._reason(), values_of(*payload[:2], unread, self.attribute)
            errors = {at: EventError(reason, seen=values[at]) for at in np.flatnonzero(lacks).tolist()}
            found = found._replace(refused=errors | found.refused).where(~lacks[found.event])
        return found.where(self.within_windows(engine, found, times)) if filters else found

    def _reason(self) -> str:
        if self.needs == "version":
            return f"the event has no time or version in {self.attribute!r}"
        return (
            f"the event has no time in {self.attribute!r}: "
            "a timestamp, a date, ISO text, or an epoch number from September 2001 on"
        )
