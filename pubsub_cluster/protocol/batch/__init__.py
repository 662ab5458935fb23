"""Encodes, validates and decodes batches of events.

A batch travels in a format close to what the publisher has, so that little is converted: dictionaries as
MessagePack, columns as raw buffers, and JSON as it is.

Start with `payload`, which encodes a batch as a header and buffers. `validation` checks the structure of a
received payload, and `decode` turns the payload into the arrays of `protocol.batch.raw_batch`.

Dictionaries do not travel as JSON, because fast JSON encoders write infinities as ``null``, which
means that the value is missing.
"""

from pubsub_cluster.language.values import Value
from pubsub_cluster.protocol.batch.decode import (
    column_views,
    decode_payload,
    decode_some,
    event_as_json,
    events_as_json,
)
from pubsub_cluster.protocol.batch.payload import (
    Buffer,
    Payload,
    payload_from_columns,
    payload_from_dicts,
    payload_from_json,
)
from pubsub_cluster.protocol.batch.raw_batch import (
    AttributeEntries,
    BooleanEntries,
    NumberEntries,
    RawBatch,
    TextEntries,
    event_values,
)
from pubsub_cluster.protocol.batch.validation import check_payload

__all__ = [
    "AttributeEntries",
    "BooleanEntries",
    "Buffer",
    "NumberEntries",
    "Payload",
    "RawBatch",
    "TextEntries",
    "Value",
    "check_payload",
    "column_views",
    "decode_payload",
    "decode_some",
    "event_as_json",
    "event_values",
    "events_as_json",
    "payload_from_columns",
    "payload_from_dicts",
    "payload_from_json",
]
