"""Keeps root from leaving files in another user's folders, where that user could not change them."""

import contextlib
import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from pubsub_cluster.system.platforms import IS_MACOS, IS_WINDOWS


def user_name(uid: int) -> str:
    """Return a user as ``sudo -u`` takes it, quoted for a shell."""
    import pwd  # Windows has none, and imports this module

    try:
        return shlex.quote(pwd.getpwuid(uid).pw_name)
    except KeyError:
        return f"'#{uid}'"


def other_owner(path: Path) -> os.stat_result | None:
    """If root is about to write at `path` in another user's folder, return the status of that folder."""
    if IS_WINDOWS or os.geteuid() != 0:
        return None
    found = os.stat(next(one for one in (path, *path.absolute().parents) if os.path.exists(one)))
    return found if found.st_uid != 0 else None


@contextlib.contextmanager
def as_owner_of(folder: Path) -> Iterator[None]:
    """If this process is root, give all its threads only the rights of the folder's owner meanwhile.

    Writing as root and then changing the owner would follow that user's symbolic links with root's rights.
    """
    with contextlib.ExitStack() as restore:
        if (found := other_owner(folder)) is not None:
            if not IS_MACOS:  # there, root usually has more groups than `setgroups` could give back
                restore.callback(os.setgroups, os.getgroups())
                os.setgroups([])
            restore.callback(os.setegid, os.getegid())
            os.setegid(found.st_gid)
            restore.callback(os.seteuid, 0)
            os.seteuid(found.st_uid)
        yield


def become_owner_of(path: Path) -> None:
    """If this process is root, give it and its children the rights of the folder's owner for good."""
    if (found := other_owner(path)) is not None:
        os.setgroups([])
        os.setgid(found.st_gid)
        os.setuid(found.st_uid)
