"""Reads what a committed record has for each queue."""

from collections import defaultdict
from typing import NamedTuple

import orjson

from pubsub_cluster.coordinator.queues.backlog.chunks import decode_chunk


class Row(NamedTuple):
    owner: str
    ids: tuple
    handles: tuple
    event: dict
    is_cleared: bool
    version: int


def rows_of(header, chunks, names):
    """Return the rows by batch id, queue name and sequence. `names` has the queues' by their numbers."""
    blocks = [decode_chunk(chunks[at]).whole() for at in range(len(header.chunk_ends))]
    rows = [(block.batch_id, _row(block, row)) for block in blocks for row in block.rows]
    found = defaultdict(lambda: defaultdict(dict))
    for share in header.shares:
        own = rows if share.places is None else [rows[at] for at in memoryview(share.places).cast("I")]
        for sequence, (batch_id, row) in enumerate(own, share.first):
            found[batch_id][names[share.queue]][sequence] = row
    return found


def _row(block, row):
    event = orjson.loads(bytes(block.events[row.event_index]))
    return Row(row.owner, row.ids, row.handles, event, block.is_cleared(row), block.version)
