"""Unpacks gzip and Zstandard in memory, up to a limit."""

from __future__ import annotations

import importlib
import io
import re
import sys

from pubsub_cluster.base.errors import EventError, LimitError

UNPACKED_SIZE_BYTES_MAX = 64 << 20
"""For one Kafka record, or one envelope in a file."""
COMPRESSIONS = {
    "gzip": rb"\x1f\x8b",
    "compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd": (
        rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18"
    ),
}
"""The first bytes of the data that each module opens."""
_PIECE_BYTES = 256 << 10


class Allowance:
    """The bytes that one message may grow to, however many packed parts it has."""

    def __init__(self, size_bytes_max: int) -> None:
        self._size_bytes_max = self._left_bytes = size_bytes_max

    def spend(self, size_bytes: int) -> None:
        """Count bytes; raise `LimitError` if they are too many."""
        self._left_bytes -= size_bytes
        if self._left_bytes < 0:
            raise LimitError(
                "the data is too large when unpacked, in bytes",
                seen=f"more than {self._size_bytes_max:,}",
                limit=self._size_bytes_max,
                remedy="Send fewer events at a time.",
                limit_name="unpacked_size_bytes_max",
            )

    def unpacked(self, data: bytes) -> bytes:
        """Return the content of compressed data, and other data as it is.

        Raises
        ------
        EventError, LimitError
            The data is damaged, or too large.
        """
        module = next((name for name, magic in COMPRESSIONS.items() if re.match(magic, data)), None)
        if module is None:
            return data
        pieces: list[bytes] = []
        with importlib.import_module(module).open(io.BytesIO(data)) as file:
            while True:
                try:
                    piece = file.read(min(_PIECE_BYTES, self._left_bytes + 1))
                except Exception as error:  # each decompressor has its own classes
                    raise EventError(
                        f"the {module.rpartition('.')[2]} data is damaged",
                        seen=str(error),
                        remedy="Send it whole and as binary: with curl, --data-binary instead of -d.",
                    ) from None
                if not piece:
                    return b"".join(pieces)
                self.spend(len(piece))
                pieces.append(piece)
