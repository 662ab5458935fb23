"""Turns Kafka records into the events to match.

A record may hold several events, or none, so the result keeps the count for each record. An event that cannot
be decoded is published as null. It thus keeps its position, and the cluster counts it as refused.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.gateway.kafka.records import headers_of
from pubsub_cluster.readers.compression import UNPACKED_SIZE_BYTES_MAX
from pubsub_cluster.readers.envelopes.cloudevents import OPENING_CLOUDEVENTS, is_binary_mode
from pubsub_cluster.readers.messages import decode_message, is_plain

if TYPE_CHECKING:
    from confluent_kafka import Message

BATCH_SIZE_BYTES = 16 << 20
"""A batch takes no more records once its unpacked events are this large."""
_EVENT_OVERHEAD_BYTES = 128
_EVENTS_MAX = DEFAULT_LIMITS.events_per_batch_max


class Events(NamedTuple):
    """The events of consecutive records.

    Attributes
    ----------
    records : list of (Message, int)
        Each with the number of its events, which is 0 for a tombstone, a control message or an empty page.
    texts : list of bytes
        The JSON of each event.
    errors : dict of int to PubSubError
        By position in `texts`, the events that could not be decoded.
    unopened : str, optional
        An envelope among them that is matched as it stands.
    notes : list of str
        On the control messages that were left out.
    """

    records: list[tuple[Message, int]]
    texts: list[bytes]
    errors: dict[int, PubSubError]
    unopened: str | None
    notes: list[str]

    def documents(self) -> list[bytes]:
        """Return what to publish: null stands for a bad event, so that the cluster counts it as refused."""
        if not self.errors:
            return self.texts
        return [b"null" if at in self.errors else text for at, text in enumerate(self.texts)]


def events_of(records: list[Message], envelope: str | None) -> Events:
    """Decode the first records, up to `BATCH_SIZE_BYTES`."""
    counted: list[tuple[Message, int]] = []
    texts: list[bytes] = []
    errors: dict[int, PubSubError] = {}
    notes: list[str] = []
    unopened, size_bytes = None, 0
    for record in records:
        value, listed = record.value(), headers_of(record)
        headers = {name.lower(): text or b"" for name, text in listed} if listed else {}
        is_cloud_event = bool(headers) and is_binary_mode(headers)
        if value is None and not (is_cloud_event and envelope in OPENING_CLOUDEVENTS):
            counted.append((record, 0))
            continue
        if value and not is_cloud_event and value.find(b"\n", 0, -1) < 0 and is_plain(value, envelope):
            counted.append((record, 1))
            texts.append(value)
            continue
        first = len(texts)
        try:
            decoded = decode_message(value or b"", headers, envelope, UNPACKED_SIZE_BYTES_MAX, _EVENTS_MAX)
            if not decoded.entries and decoded.documents is None:
                raise EventError("the record holds no event", remedy="Send a JSON object.")
        except PubSubError as error:
            errors[first] = error.detached()
            texts.append(b"")
        else:
            unopened = unopened or decoded.unopened
            notes += decoded.notes
            for text, refusal in decoded.entries:
                if refusal is not None:
                    errors[len(texts)] = refusal
                texts.append(text)
                size_bytes += len(text) + _EVENT_OVERHEAD_BYTES
        counted.append((record, len(texts) - first))
        if size_bytes >= BATCH_SIZE_BYTES:
            break
    return Events(counted, texts, errors, unopened, notes)
