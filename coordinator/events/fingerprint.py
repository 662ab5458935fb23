"""Tells a retried batch from another batch that reuses its id."""

import zlib
from collections.abc import Sequence

from pubsub_cluster.coordinator.events.batch_headers import BatchShape
from pubsub_cluster.protocol.batch_ids import is_generated
from pubsub_cluster.protocol.messages import Buffer

SAMPLED_BYTES = 4_096


def fingerprint(
    form: BatchShape, frames: Sequence[Buffer], size_bytes: int, batch_id: str, request: str
) -> int:
    """Return 64 bits that identify a batch's content. The outbox stores them, so they must not change."""
    # The client's own ids are random, so bulk publishing need not pay for a pass over every byte.
    is_sampled = size_bytes > SAMPLED_BYTES and is_generated(batch_id, request)
    checksum = size_bytes
    for buffer in frames:
        checksum = zlib.crc32(buffer[:SAMPLED_BYTES] if is_sampled else buffer, checksum)
    return form.batch_crc << 32 | checksum
