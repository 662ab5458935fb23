"""What tests need in order to run on both Linux and macOS, or to be skipped."""

import contextlib
import fcntl
import os
from pathlib import Path
from unittest import mock

import pytest

from pubsub_cluster.system.platforms import IS_LINUX, IS_MACOS

IMITATION = os.environ.get("IMITATED_MAC")
"""The folder of the imitation of macOS, if the tests run in it."""
needs_java = pytest.mark.skipif(
    bool(IMITATION), reason="Linux's Java does not start in the imitation of macOS"
)


def needs_linux(what):
    """Return a mark for a test, a parameter or a module; `what` names the part of Linux that it needs."""
    return pytest.mark.skipif(not IS_LINUX, reason=f"needs Linux: {what}")


@contextlib.contextmanager
def replaced_syncs(replacement):
    """Call `replacement` with the descriptor, instead of the system's way to sync a file."""
    usual = fcntl.fcntl

    def control(descriptor, command, *rest):
        return replacement(descriptor) if command == fcntl.F_FULLFSYNC else usual(descriptor, command, *rest)

    with (
        mock.patch.multiple(os, fsync=replacement, fdatasync=replacement, create=True),
        mock.patch("fcntl.fcntl", control if IS_MACOS else usual),
    ):
        yield


def path_of(descriptor):
    """Return the path of an open file or folder."""
    if IS_MACOS:
        return Path(os.fsdecode(fcntl.fcntl(descriptor, fcntl.F_GETPATH, bytes(1024)).rstrip(b"\0")))
    return Path(f"/proc/self/fd/{descriptor}").readlink()
