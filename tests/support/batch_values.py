"""What a cluster makes of a batch in any form."""

from typing import Any

from pubsub_cluster.calls.encoding import payload_of
from pubsub_cluster.protocol.batch import check_payload, decode_payload, event_values


def events_of(batch: Any) -> tuple[list[dict[str, Any]], set[int], str]:
    """Return the values of every event, the refused events and the payload format."""
    payload = payload_of(batch)
    check_payload(payload.header, payload.buffers)
    raw = decode_payload(payload.header, payload.buffers)
    values = [event_values(raw, at) for at in range(raw.event_count)]
    return values, set(raw.refused), payload.header["format"]
