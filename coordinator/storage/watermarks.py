"""Persists the clock and commit watermarks across restarts.

The file is one memory-mapped page. Each watermark is written to two words in turn and read as the smaller,
which tolerates a torn write. The page survives process crashes, but a power loss can lose recent updates. The
commit watermark is written *after* the commit, so it can lag but never lead: a change log that ends before it
has lost data.
"""

from __future__ import annotations

import mmap
import os
from pathlib import Path

import numpy as np

from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.system.fault_points import fault_point

MARKS_FILE = "marks"
MARKS_SIZE_BYTES = 4_096
MARKS_STAMP = int.from_bytes(b"PSCMARK\x01", "little")
_CLOCK, _VERSION, _OUTBOX = 2, 4, 6  # words; the stamp is word 0


class Watermarks:
    """The watermarks of one data directory.

    Parameters
    ----------
    data_dir : Path

    Raises
    ------
    StoreError
        The file has an unsupported format, or cannot be made.
    """

    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / MARKS_FILE
        try:
            descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                if os.fstat(descriptor).st_size < MARKS_SIZE_BYTES:
                    os.posix_fallocate(descriptor, 0, MARKS_SIZE_BYTES)  # a full disk shows here, not later
                mapped = mmap.mmap(descriptor, MARKS_SIZE_BYTES)
            finally:
                os.close(descriptor)
        except OSError as error:
            raise StoreError(
                "the watermark file cannot be used",
                seen=f"{error} ({self.path})",
                remedy="Free some disk space, or make the data directory writable.",
            ) from error
        self._words = np.frombuffer(mapped, np.int64)
        if not self._words[0]:
            self._words[0] = MARKS_STAMP
        elif self._words[0] != MARKS_STAMP:
            raise StoreError(
                "the watermark file is damaged or from another version",
                seen=hex(int(self._words[0])),
                limit=hex(MARKS_STAMP),
                remedy=f"Remove {self.path} to start without checking for a clock rollback or a truncated "
                "change log.",
            )

    @property
    def clock_us(self) -> int:
        """The latest time of acceptance of a batch, microseconds since the epoch; 0: none yet."""
        return self._get(_CLOCK)

    @clock_us.setter
    def clock_us(self, value: int) -> None:
        self._words[_CLOCK] = value
        self._words[_CLOCK + 1] = value

    @property
    def version(self) -> int:
        """The last change that is known to be durable."""
        return self._get(_VERSION)

    @fault_point("marks.write")
    def committed(self, version: int) -> None:
        """Record the last durable version; call from one thread only."""
        self._words[_VERSION] = version
        self._words[_VERSION + 1] = version

    @property
    def outbox_commit(self) -> int:
        """The number of the outbox's last durable commit; 0 if unknown, as in release 0.1.0."""
        return self._get(_OUTBOX)

    @outbox_commit.setter
    def outbox_commit(self, value: int) -> None:
        self._words[_OUTBOX] = value
        self._words[_OUTBOX + 1] = value

    def _get(self, word: int) -> int:
        return int(min(self._words[word], self._words[word + 1]))
