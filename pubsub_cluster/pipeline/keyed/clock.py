"""Remembers how a keyed stream measures time, because its stored cooldowns and ranks depend on that."""

from typing import NamedTuple

from pubsub_cluster.pipeline.storage.files import Location, load_json, store_json
from pubsub_cluster.pipeline.streaming.ownership import query_id
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR

_FILE = "clock.json"


class StreamClock(NamedTuple):
    """Whether times follow `order_by`, and the zone of its values without an offset."""

    event_time: bool
    zone: str

    @classmethod
    def of(cls, checkpoint: Location, session_zone: str) -> StreamClock:
        """Return a checkpoint's clock. Up to 0.9.0 it was not stored, and had the defaults of a queue."""
        try:
            return cls(**load_json(checkpoint / RECORDS_DIR / _FILE))
        except FileNotFoundError:
            return cls(False, "UTC") if query_id(checkpoint) else cls(True, session_zone)

    def store(self, checkpoint: Location) -> None:
        """Call this before the stream's first micro-batch."""
        store_json(checkpoint / RECORDS_DIR / _FILE, self._asdict())
