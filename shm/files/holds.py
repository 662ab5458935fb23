"""Keeps a folder from being pruned while a process uses it, by a shared lock on one of its files."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
from pathlib import Path


def hold(file: Path, create: bool = False) -> int:
    """Hold the folder of `file` until the returned descriptor is closed; raises `FileNotFoundError`."""
    descriptor = os.open(file, os.O_RDONLY | (os.O_CREAT if create else 0), 0o600)
    with contextlib.suppress(OSError):  # some mounted file systems have no locks
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    if not os.fstat(descriptor).st_nlink:  # removed while this waited
        os.close(descriptor)
        raise FileNotFoundError(file)
    return descriptor


def remove_unless_held(file: Path) -> None:
    """Delete the folder of `file`, unless a process holds it."""
    with contextlib.ExitStack() as stack:
        try:
            fcntl.flock(stack.enter_context(file.open("r+b")), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        except OSError:  # no such file, or no locks: nobody can hold it
            pass
        shutil.rmtree(file.parent, ignore_errors=True)
