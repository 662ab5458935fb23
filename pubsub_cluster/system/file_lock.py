"""A lock between processes and threads that the kernel releases when its holder dies."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path

POLL_S = 0.001


@contextlib.contextmanager
def file_lock(path: Path, wait_s: float, probe: bool = False) -> Iterator[None]:
    """Lock a file, or raise `TimeoutError` after `wait_s`. The holder may remove the file.

    A `probe` does not create the file, and does not exclude other probes.
    """
    flags, kind = (os.O_RDONLY, fcntl.LOCK_SH) if probe else (os.O_RDWR | os.O_CREAT, fcntl.LOCK_EX)
    deadline_s = time.monotonic() + wait_s
    while True:
        descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
        try:
            if try_lock(descriptor, kind) and os.fstat(descriptor).st_nlink > 0:
                yield
                return
        finally:
            os.close(descriptor)
        if time.monotonic() >= deadline_s:
            raise TimeoutError(errno.ETIMEDOUT, "the file is locked", str(path))
        time.sleep(POLL_S)


def try_lock(descriptor: int, kind: int = fcntl.LOCK_EX) -> bool:
    """Lock an open file without waiting; return whether it succeeded."""
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
