"""Stores how far the clock and the commits have advanced, so that a restart can notice a step backwards.

A commit watermark is written *after* the commit, so it can lag but never lead. A store that ends before its
watermark has therefore lost data.

The file is one memory-mapped page, which survives the crash of a process, although a power loss can lose
recent updates. Each watermark has two copies, written in turn and each followed by a check word, so that one
copy survives a torn write or a flipped bit.
"""

import logging
import mmap
import struct
from pathlib import Path
from typing import NamedTuple

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.storage.packed_file import write_atomically
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.syncing import sync_file

MARKS_FILE = "marks"
MARKS_SIZE_BYTES = 4_096
MARKS_STAMP, STAMP_WITHOUT_CHECKS = b"PSCMARK\x02", b"PSCMARK\x01"
_MARK = struct.Struct("<4q")  # value, check, value, check
_CLOCK, _VERSION, _OUTBOX, _SCHEMA = _OFFSETS = (16, 48, 80, 112)  # in the order of `Marks`
_OLD_MARKS = struct.Struct("<16x6q")  # clock, version and outbox commit, each twice
log = logging.getLogger("pubsub_cluster.coordinator")


class Marks(NamedTuple):
    """The stored watermarks; 0 where one is unknown."""

    clock_us: int = 0
    version: int = 0
    outbox_commit: int = 0
    schema_writes: int = 0


def read_marks(data_dir: Path) -> Marks:
    """Return the watermarks without changing the file; raise `StoreError` if it is unusable."""
    path = data_dir / MARKS_FILE
    try:
        page = path.read_bytes()
    except FileNotFoundError:
        return Marks()
    except OSError as error:
        raise _unusable(path, error) from error
    if page == bytes(MARKS_SIZE_BYTES):  # a power failure soon after an older release created it
        return Marks()
    stamp = page[: len(MARKS_STAMP)]
    if stamp not in (MARKS_STAMP, STAMP_WITHOUT_CHECKS) or len(page) < MARKS_SIZE_BYTES:
        raise _damaged(path, f"{len(page)} bytes that begin with {stamp!r}")
    if stamp == STAMP_WITHOUT_CHECKS:
        words = _OLD_MARKS.unpack_from(page)
        return Marks(*map(min, words[::2], words[1::2]))
    values = []
    for name, offset in zip(Marks._fields, _OFFSETS, strict=True):
        words = _MARK.unpack_from(page, offset)
        copies = [value for value, check in (words[:2], words[2:]) if check == ~value]
        if not copies:
            raise _damaged(path, f"no intact copy of {name}")
        values.append(min(copies))
    return Marks(*values)


class Watermarks:
    """Writes the watermarks of one data directory, creating or converting the file if needed.

    Parameters
    ----------
    data_dir : Path

    Raises
    ------
    StoreError
        The file is damaged, has an unsupported format, or cannot be made.
    """

    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / MARKS_FILE
        marks = read_marks(data_dir)
        page = bytearray(MARKS_STAMP.ljust(MARKS_SIZE_BYTES, b"\0"))
        for offset, value in zip(_OFFSETS, marks, strict=True):
            _MARK.pack_into(page, offset, value, ~value, value, ~value)
        try:
            if not self.path.exists():
                write_atomically(self.path, bytes(page))
            with self.path.open("r+b") as file:
                stored = file.read()
                if not any(stored):
                    log.warning("%s is blank: this start cannot check for lost commits", self.path)
                if stored != page:  # all marks are in one disk sector, so this write is atomic
                    file.seek(0)
                    file.write(page)
                    file.flush()
                    sync_file(file.fileno())
                self._words = memoryview(mmap.mmap(file.fileno(), MARKS_SIZE_BYTES)).cast("q")
        except OSError as error:
            raise _unusable(self.path, error) from error

    @property
    def clock_us(self) -> int:
        """The latest time of acceptance of a batch, microseconds since the epoch; 0: none yet."""
        return self._words[_CLOCK // 8]

    @clock_us.setter
    def clock_us(self, value: int) -> None:
        self._set(_CLOCK, value)

    @fault_point("marks.write")
    def committed(self, version: int) -> None:
        """Record the last durable version; call from one thread only."""
        self._set(_VERSION, version)

    def outbox_committed(self, commit: int) -> None:
        """Record the number of the outbox's last durable commit."""
        self._set(_OUTBOX, commit)

    def schema_committed(self, writes: int) -> None:
        """Record how often the schema has been stored."""
        self._set(_SCHEMA, writes)

    def _set(self, offset: int, value: int) -> None:
        words, first = self._words, offset // 8
        words[first], words[first + 1] = value, ~value
        words[first + 2], words[first + 3] = value, ~value


def _damaged(path: Path, seen: str) -> StoreError:
    return StoreError(
        "the watermark file is damaged or from another version",
        seen=seen,
        limit=f"{MARKS_SIZE_BYTES} bytes that begin with {MARKS_STAMP!r}",
        remedy=f"Remove {path} to start without checking for a clock rollback or a truncated change log.",
    )


def _unusable(path: Path, error: OSError) -> StoreError:
    return StoreError(
        "the watermark file cannot be used",
        seen=f"{error.strerror} ({path})",
        remedy="Free some disk space, or make the data directory writable.",
    )
