"""What differs between the systems' standard streams."""

from __future__ import annotations

import io
import sys

from pubsub_cluster.system.platforms import IS_WINDOWS


def write_utf8() -> None:
    """Let the output hold any text. Windows gives files and pipes a code page that lacks most letters."""
    for stream in sys.stdout, sys.stderr:
        if IS_WINDOWS and isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)
