"""The released import path of `protocol.batch.decode`."""

from pubsub_cluster.protocol.batch.decode import (
    column_views,
    decode_payload,
    decode_some,
    event_as_json,
    events_as_json,
)

__all__ = ["column_views", "decode_payload", "decode_some", "event_as_json", "events_as_json"]
