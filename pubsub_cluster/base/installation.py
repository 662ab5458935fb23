"""Tells whether the package's files are still those that this process started with."""

import os
import time
from collections.abc import Iterable


def _identity() -> int | None:
    """Return this file's inode, which changes if a folder or a link above it is exchanged."""
    try:
        return os.stat(__file__).st_ino
    except OSError:  # a frozen application
        return None


_IMPORTED_NS, _IMPORTED_IDENTITY = time.time_ns(), _identity()


def are_unchanged(files: Iterable[os.PathLike[str]]) -> bool:
    """Return whether no upgrade has replaced these files since the package was imported; raises `OSError`."""
    return _identity() == _IMPORTED_IDENTITY and all(os.stat(one).st_ctime_ns < _IMPORTED_NS for one in files)
