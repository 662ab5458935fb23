"""Passes a job's progress from the maintenance process to the coordinator, through a file in memory."""

import contextlib
import os
import struct

from pubsub_cluster.protocol.replies import JobProgress

STAGES = ("copying", "checking")
_RECORD = struct.Struct("<3q")


def write_progress(descriptor: int | None, stage: str, done_bytes: int, total_bytes: int) -> None:
    """Replace the progress; best effort."""
    if descriptor is not None:
        with contextlib.suppress(OSError):
            os.pwrite(descriptor, _RECORD.pack(STAGES.index(stage), done_bytes, total_bytes), 0)


def read_progress(descriptor: int) -> JobProgress | None:
    """Return the latest progress, if there is any yet."""
    if len(record := os.pread(descriptor, _RECORD.size, 0)) < _RECORD.size:
        return None
    stage_idx, done_bytes, total_bytes = _RECORD.unpack(record)
    return JobProgress(stage=STAGES[stage_idx], done_bytes=done_bytes, total_bytes=total_bytes)
