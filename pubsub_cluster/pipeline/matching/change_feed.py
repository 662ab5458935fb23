"""Reads a change feed, such as Delta's: old images do not count, and a deletion ends its key's alerts."""

import numpy as np

from pubsub_cluster.alerts.attributes import values_of
from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.pipeline.matching.engine import BatchMatches
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.needs import CHANGE_TYPE
from pubsub_cluster.protocol.batch.slicing import take_payload

DELETE, _OLD_IMAGES = "delete", ("update_preimage", "update_before")


def current_events(events: Events, found: BatchMatches, valid: I8) -> tuple[Events, BatchMatches, Mask]:
    """Return the `valid` events that are no old images, their matches, and which are deletions."""
    count, (header, buffers, _) = len(events.ids), events.payload
    is_deleted = np.zeros(len(valid), np.bool_)
    if header["format"] == "columns":
        is_feed = any(one["name"] == CHANGE_TYPE for one in header["columns"])
    else:
        is_feed = CHANGE_TYPE.encode() in bytes(buffers[1])
    if is_feed and len(valid):
        kinds = values_of(*take_payload(events.payload, valid)[:2], (), CHANGE_TYPE)
        lower = np.char.lower(np.array([one if type(one) is str else "" for one in kinds]))
        is_current = ~np.isin(lower, _OLD_IMAGES)
        valid, is_deleted = valid[is_current], lower[is_current] == DELETE
        found = found.where(np.isin(found.event, valid[~is_deleted]))
    if len(valid) < count:
        kept = {name: values.take(valid) for name, values in events.kept.items()}
        events = Events(take_payload(events.payload, valid), events.ids.take(valid), events.file, kept=kept)
        found = found._replace(event=valid.searchsorted(found.event))
    return events, found, is_deleted
