"""How each system names, sizes and reserves shared memory.

Linux shows each segment as a file. macOS cannot list or lock them, and allows names of 31 characters. There
an empty file in ``/tmp`` has the segment's name, and the memory has a digest of it.
"""

import contextlib
import hashlib
import importlib
import mmap
import os
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from typing import IO

from pubsub_cluster.system.platforms import IS_LINUX

SHM_DIRECTORY = "/dev/shm" if IS_LINUX else "/tmp"
"""Where segments are listed."""
SHM_PLACE = SHM_DIRECTORY if IS_LINUX else "shared memory"
"""For messages: what can be too small."""
PADDING_BYTES_MAX = 0 if IS_LINUX else mmap.PAGESIZE - 1  # macOS rounds a segment up to whole pages
REMOVAL_CAUSE = (
    "If logind clears /dev/shm at logout (RemoveIPC), run the cluster as a system user."
    if IS_LINUX
    else "Do not delete its files in /tmp."
)


def memory_name(name: str) -> str:
    """Return a segment's name for `multiprocessing.shared_memory`."""
    return name if IS_LINUX else f"pubsub-{hashlib.sha256(name.encode()).hexdigest()[:22]}"


def list_memory(name: str) -> None:
    """Show a segment that is about to be created in `SHM_DIRECTORY`; raises `OSError`."""
    if not IS_LINUX:
        Path(SHM_DIRECTORY, name).touch(0o600, exist_ok=False)


def open_memory(name: str) -> int:
    """Return a descriptor to map a segment for reading; raises `OSError`."""
    descriptor = os.open(f"{SHM_DIRECTORY}/{name}", os.O_RDONLY)
    if IS_LINUX:
        return descriptor
    os.close(descriptor)
    return int(importlib.import_module("_posixshmem").shm_open(f"/{memory_name(name)}", os.O_RDONLY))


def unlink_memory(name: str) -> None:
    """Remove a segment's name; raises `FileNotFoundError`."""
    if not IS_LINUX:  # first, so that a kill leaves nothing unlisted
        with contextlib.suppress(FileNotFoundError):
            importlib.import_module("_posixshmem").shm_unlink(f"/{memory_name(name)}")
    os.unlink(os.path.join(SHM_DIRECTORY, name))


def reserve_pages(descriptor: int, offset_bytes: int, length_bytes: int) -> None:
    """Make sure that touching a range cannot fail; raises `OSError`. macOS has no limit to run into."""
    if IS_LINUX:
        os.posix_fallocate(descriptor, offset_bytes, length_bytes)


def shared_space(folder: str | Path = SHM_DIRECTORY) -> tuple[int, int] | None:
    """Return the free and total bytes for segments, or None without a limit; raises `OSError`."""
    found = os.statvfs(folder)
    return (
        (found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize)
        if IS_LINUX and found.f_blocks
        else None
    )


def keep_from_cleaner(paths: Iterable[Path]) -> None:
    """Mark files as read. macOS deletes those in its temporary folders after three idle days."""
    with contextlib.suppress(OSError):  # a folder has gone while it was listed; the next round gets the rest
        for path in () if IS_LINUX else paths:
            with contextlib.suppress(OSError):
                os.utime(path, ns=(time.time_ns(), path.lstat().st_mtime_ns), follow_symlinks=False)


def anonymous_file(purpose: str) -> IO[bytes]:
    """Return a file without a name. On Linux it is in memory, so that it works on a full disk."""
    if hasattr(os, "memfd_create"):  # conda-forge's Python lacks it
        return os.fdopen(os.memfd_create(purpose), "w+b")
    return tempfile.TemporaryFile(dir=SHM_DIRECTORY)
