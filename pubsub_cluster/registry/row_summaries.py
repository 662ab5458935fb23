"""What the coordinator keeps of each row's change, so that batches and edits need not read the change log."""

from __future__ import annotations

from collections.abc import Sequence
from zlib import crc32

import numpy as np

from pubsub_cluster.base.arrays import I4, U4
from pubsub_cluster.storage.change_groups import Change, checksummed_expressions, text_size_bytes
from pubsub_cluster.system.memory import untouched_zeros


class RowSummaries:
    """Columns for the rows of one epoch; 0 where the change has not been seen, as in a snapshot.

    Attributes
    ----------
    checksum : uint32[rows_max]
        Of the id and the expression. Keyed queues store it, so it must not change.
    size_bytes : uint32[rows_max]
        Of the expression, ``clear_when`` and the metadata.
    """

    def __init__(self, rows_max: int) -> None:
        self.checksum: U4 = untouched_zeros(rows_max, np.uint32)
        self.size_bytes: U4 = untouched_zeros(rows_max, np.uint32)

    def put(self, rows: slice | I4, changes: Sequence[Change]) -> None:
        """Take the changes that made some rows."""
        self.checksum[rows] = [
            crc32(expression, crc32(one.subscription_id.encode())) or 1
            for one, expression in zip(changes, checksummed_expressions(changes), strict=True)
        ]
        self.size_bytes[rows] = list(map(text_size_bytes, changes))

    def copy(self, rows: I4, source: RowSummaries, source_rows: I4) -> None:
        """Take what is known of the same rows in an earlier epoch."""
        self.checksum[rows] = source.checksum[source_rows]
        self.size_bytes[rows] = source.size_bytes[source_rows]
