"""The volume of `site_soak`: twice the peak of its data directory, as the page on sizing advises."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

DISK_FACTOR = 2
SCRUB_RESERVE_BYTES = 6 << 20
"""What a scrub needs beside its copy. It matters only on a volume as small as this one."""
IN_NAMESPACE = "SITE_SOAK_HAS_NAMESPACE"
UNSHARE = ("unshare", "--map-root-user", "--mount")


def enter_mount_namespace() -> None:
    """Run this program again where it may mount, if the system allows that."""
    if IN_NAMESPACE not in os.environ and _succeeds(*UNSHARE, "true"):
        os.execvpe(UNSHARE[0], [*UNSHARE, sys.executable, *sys.argv], os.environ | {IN_NAMESPACE: "1"})


def _succeeds(*command: str | Path) -> bool:
    with suppress(FileNotFoundError):
        return subprocess.run(command, capture_output=True, check=False).returncode == 0
    return False


class Volume:
    """A folder whose size follows the peak so far, if it is a file system of its own."""

    def __init__(self, folder: Path, is_mounted: bool) -> None:
        self.folder, self.is_mounted, self.size_bytes = folder, is_mounted, 0

    def follow_peak(self) -> None:
        """Take note of the space in use, outside a scrub."""
        if self.is_mounted:
            found = os.statvfs(self.folder)
            advised_bytes = (
                DISK_FACTOR * (found.f_blocks - found.f_bfree) * found.f_frsize + SCRUB_RESERVE_BYTES
            )
            if advised_bytes > self.size_bytes:
                subprocess.run(["mount", "-o", f"remount,size={advised_bytes}", self.folder], check=True)
                self.size_bytes = advised_bytes


@contextmanager
def new_volume(folder: Path) -> Iterator[Volume]:
    """Create the folder; outside a mount namespace, it has no limit."""
    folder.mkdir()
    is_mounted = IN_NAMESPACE in os.environ and _succeeds("mount", "-t", "tmpfs", "tmpfs", folder)
    try:
        yield Volume(folder, is_mounted)
    finally:
        if is_mounted:
            subprocess.run(["umount", "--lazy", folder], check=True)
