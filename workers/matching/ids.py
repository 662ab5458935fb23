"""Makes the ids of catalogue rows into strings without keeping a string per row."""

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.matching.ids import join_ids

KEPT_BYTES = 1 << 16
_join_ids = FixedSignature(join_ids)


class RowIds:
    """Reads ids, each without its first `skip_bytes`; one thread at a time."""

    def __init__(self, catalogue: CatalogueReader, skip_bytes: int = 0) -> None:
        self._catalogue = catalogue
        self._ids = frozen(catalogue.columns.id_start), frozen(catalogue.columns.id_text)
        self._skip_bytes = skip_bytes
        self._text = bytearray(KEPT_BYTES)
        self._out = np.frombuffer(self._text, np.uint8)

    def of(self, rows: I8) -> list[str]:
        """Return the ids of rows, which must be a contiguous, writable array."""
        text = self._text
        size = _join_ids.call(rows, self._ids, self._skip_bytes, self._out)
        if size > KEPT_BYTES:
            text = bytearray(size)
            _join_ids.call(rows, self._ids, self._skip_bytes, np.frombuffer(text, np.uint8))
        ids = text[:size].decode().split("\0")
        ids.pop()
        if len(ids) == len(rows):
            return ids
        return self.without_kernel(rows)  # an id has a zero byte

    def without_kernel(self, rows: I8) -> list[str]:
        """Do `of` in plain Python."""
        return [self._catalogue.id_bytes(row)[self._skip_bytes :].decode() for row in rows.tolist()]
