"""What the coordinator keeps of each row's change, so that batches and edits need not read the change log."""

from collections.abc import Sequence
from zlib import crc32

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U4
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
    since : int64[rows_max]
        As in `Change`, but never 0.
    queues : int32[rows_max]
        An index into `queue_lists`. It is known for all rows, since a snapshot has the names.
    """

    def __init__(self, rows_max: int, earlier: RowSummaries | None = None) -> None:
        self.since: I8 = untouched_zeros(rows_max, np.int64)
        self.queues: I4 = untouched_zeros(rows_max, np.int32)
        self.queue_lists: list[tuple[str, ...]] = earlier.queue_lists if earlier else [()]
        self._numbers: dict[tuple[str, ...], int] = earlier._numbers if earlier else {(): 0}
        self.checksum: U4 = untouched_zeros(rows_max, np.uint32)
        self.size_bytes: U4 = untouched_zeros(rows_max, np.uint32)

    def put(self, rows: slice | I4, changes: Sequence[Change]) -> None:
        """Take the changes that made some rows."""
        self.checksum[rows] = checksums_of(changes)
        self.size_bytes[rows] = list(map(text_size_bytes, changes))
        self.since[rows] = [one.since or one.version for one in changes]
        if any(lists := [one.queue for one in changes]):
            self.put_queues(rows, lists)

    def put_queues(self, rows: slice | I4, lists: Sequence[tuple[str, ...]]) -> None:
        """Take the queues that some rows name."""
        for names in set(lists).difference(self._numbers):
            self._numbers[names] = len(self.queue_lists)
            self.queue_lists.append(names)
        self.queues[rows] = [self._numbers[names] for names in lists]

    def copy(self, rows: I4, source: RowSummaries, source_rows: I4) -> None:
        """Take what is known of the same rows in an earlier epoch."""
        self.checksum[rows] = source.checksum[source_rows]
        self.size_bytes[rows] = source.size_bytes[source_rows]
        self.since[rows] = source.since[source_rows]
        if len(self.queue_lists) > 1:
            self.queues[rows] = source.queues[source_rows]


def checksums_of(changes: Sequence[Change]) -> list[int]:
    """Return the values of `RowSummaries.checksum`."""
    return [
        one.checksum or crc32(expression, crc32(one.subscription_id.encode())) or 1
        for one, expression in zip(changes, checksummed_expressions(changes), strict=True)
    ]
