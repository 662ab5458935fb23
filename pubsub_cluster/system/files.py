"""What differs between the systems' files and pipes."""

import contextlib
import getpass
import os
import stat

from pubsub_cluster.system.platforms import IS_LINUX, IS_WINDOWS


def grow_file(descriptor: int, held_bytes: int, size_bytes: int) -> None:
    """Take disk space until a file of `held_bytes` has `size_bytes`; raises `OSError`."""
    if IS_LINUX:
        os.posix_fallocate(descriptor, 0, size_bytes)
    else:
        os.pwrite(descriptor, bytes(max(size_bytes - held_bytes, 0)), held_bytes)


def enlarge_pipe(descriptor: int, size_bytes: int) -> None:
    """Let a pipe hold so many bytes, if the system allows it."""
    if IS_LINUX:
        import fcntl

        with contextlib.suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, size_bytes)


def user_key() -> str:
    """Return what tells this user's files in a shared folder from those of others."""
    return getpass.getuser() if IS_WINDOWS else str(os.getuid())


def is_trusted(status: os.stat_result) -> bool:
    """Return whether only this user, root or the owner of the installed package can have written a file.

    Those three can already change what this process runs. Windows shows no owner; a profile is private there.
    """
    if IS_WINDOWS:
        return True
    owners = (os.getuid(), 0, os.stat(__file__).st_uid)
    return status.st_uid in owners and not status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
