"""A file without a name, in memory, so that it works on a full disk."""

from __future__ import annotations

import os
import tempfile
from typing import IO

from pubsub_cluster.shm.segments.owner import SHM_DIRECTORY


def anonymous_file(purpose: str) -> IO[bytes]:
    """Return a new one; conda-forge's Python lacks `memfd_create`."""
    if hasattr(os, "memfd_create"):
        return os.fdopen(os.memfd_create(purpose), "w+b")
    return tempfile.TemporaryFile(dir=SHM_DIRECTORY)
