"""The released import path of `protocol.batch.payload`."""

from pubsub_cluster.protocol.batch.payload import (
    Payload,
    payload_from_columns,
    payload_from_dicts,
    payload_from_json,
)

__all__ = ["Payload", "payload_from_columns", "payload_from_dicts", "payload_from_json"]
