"""What runs on which operating system: everything on Linux, no cluster on macOS, nothing on Windows."""

from __future__ import annotations

import os
import sys

IS_LINUX = sys.platform == "linux"
CONTAINER_REMEDY = "Run it in a container: see `pubsub-cluster manual deploy`."


def refuse_windows() -> None:
    """End the package's import on Windows, before a missing module does so without advice."""
    if sys.platform == "win32":
        message = "pubsub-cluster does not run on Windows. Install it in WSL 2, or run it in a container."
        # The command imports the package before any code of its own could catch an error.
        is_script = os.path.basename(sys.argv[0]).startswith("pubsub-cluster")
        is_command = is_script or "pubsub_cluster.cli" in sys.orig_argv
        raise SystemExit(message) if is_command else ImportError(message)


def require_linux(what: str) -> None:
    """Raise `StartError` on any other system; `what` is the subject of its message."""
    if not IS_LINUX:
        from pubsub_cluster.base.errors import StartError  # this module loads before Ctrl-C is handled

        raise StartError(f"{what} needs Linux", remedy=CONTAINER_REMEDY)
