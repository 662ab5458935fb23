"""What differs between the systems' standard streams."""

import io
import sys

from pubsub_cluster.system.platforms import IS_WINDOWS


def write_utf8() -> None:
    """Let the output hold any text. Windows gives files and pipes a code page that lacks most letters.

    Another system's legacy encoding was chosen by its user, so it stays, with escapes for what it lacks.
    """
    for stream in sys.stdout, sys.stderr:
        if isinstance(stream, io.TextIOWrapper):
            if IS_WINDOWS or stream.encoding == "ascii":
                stream.reconfigure(encoding="utf-8", errors=stream.errors)
            elif stream.encoding != "utf-8":
                stream.reconfigure(errors="backslashreplace")
