"""Keeps a folder from being pruned while a process uses it.

The process holds a shared lock on one of the folder's files, and the folder is deleted only if that file can
be locked exclusively. The system releases a lock when its holder dies, so a crash leaves no hold behind. On a
file system without locks, nothing can be held.
"""

import contextlib
import os
import shutil
from pathlib import Path

from pubsub_cluster.system.file_lock import lock, try_lock


def hold(file: Path, create: bool = False) -> int:
    """Hold the folder of `file` until the returned descriptor is closed; raises `FileNotFoundError`."""
    descriptor = os.open(file, os.O_RDONLY | (os.O_CREAT if create else 0), 0o600)
    with contextlib.suppress(OSError):  # some mounted file systems have no locks
        lock(descriptor, shared=True)
    if not os.fstat(descriptor).st_nlink:  # removed while this waited
        os.close(descriptor)
        raise FileNotFoundError(file)
    return descriptor


def remove_unless_held(file: Path) -> None:
    """Delete the folder of `file`, unless a process holds it."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # no such file, or no locks: nobody can hold it
            if not try_lock(stack.enter_context(file.open("r+b")).fileno()):
                return
        shutil.rmtree(file.parent, ignore_errors=True)
