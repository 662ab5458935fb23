"""Where a full backup goes: it is written as ``NAME.part``, and then takes the place of ``NAME``.

Nothing is ever deleted except an incomplete backup, or a complete one of the same cluster that has not been
used or added to. Another cluster's backup gets a dated name instead: the service may have come up empty.
"""

import contextlib
import ctypes
import errno
import itertools
import os
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.maintenance.full_backup.marker import (
    INCOMPLETE_FILE,
    MARKER_FILE,
    cluster_of,
    read_marker,
)
from pubsub_cluster.protocol.paths import LOCK_FILE, sync_directory
from pubsub_cluster.storage.packed_file import PART_SUFFIX
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.file_lock import file_lock, try_lock

PREVIOUS_SUFFIX, LOCK_SUFFIX = f"{PART_SUFFIX}-previous", f"{PART_SUFFIX}-lock"
LOCK_WAIT_S = 1.0  # for a killed process to end
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2


def checked_target(given: str, data_dir: Path) -> Path:
    """Return the real path that a backup may take; raises `StoreError` or `OSError`."""
    path = Path(os.path.realpath(given))  # a link stays, and `start` needs the real directory
    if path.is_relative_to(data_dir.resolve()):
        raise _refusal("a full backup cannot be inside the data directory", path, "Choose a path outside it.")
    if os.path.ismount(path):
        remedy = f"Choose a directory in it, such as {path / 'backup'}."
        raise _refusal("the path is a mount point, which cannot be replaced in one step", path, remedy)
    if path.name.endswith((PART_SUFFIX, PREVIOUS_SUFFIX, LOCK_SUFFIX)):
        raise _refusal("incomplete backups have names like this one", path, "Choose another name.")
    os.stat(path.parent)  # it is not created: its volume may not be mounted
    _check_replaceable(path)
    return path


@contextlib.contextmanager
def replacing(path: Path, cluster: str, on_kept: Callable[[Path], None]) -> Iterator[Path]:
    """Yield a new private directory, which replaces `path` unless the block raises.

    `on_kept` is called with the new path of each backup that is not one of `cluster`.
    """

    def clear_away(leftover: Path) -> None:
        marker = None if (leftover / INCOMPLETE_FILE).exists() else read_marker(leftover)
        if marker is None or cluster_of(leftover) == cluster:
            _discard(leftover)
        else:
            _check_replaceable(leftover)
            on_kept(leftover.rename(_dated_path(path, marker.taken_at)))

    part, previous, lock = (Path(f"{path}{end}") for end in (PART_SUFFIX, PREVIOUS_SUFFIX, LOCK_SUFFIX))
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(file_lock(lock, LOCK_WAIT_S))
        except TimeoutError:
            raise _refusal("another backup is being written to this path", path, "Wait for it.") from None
        except OSError as error:
            error.filename = str(path)
            raise
        stack.callback(lock.unlink, missing_ok=True)
        if previous.exists() and not path.exists():  # killed between the two renames of `_put_in_place`
            previous.rename(path)
        clear_away(previous)
        clear_away(part)
        part.mkdir(0o700)
        try:
            with contextlib.suppress(PermissionError):  # some file systems have no modes
                part.chmod(0o700)  # the umask may have taken bits away
            _mark_incomplete(part)
            yield part
            _check_replaceable(path)  # again: a cluster may have started on it meanwhile
            _put_in_place(part, path, previous)
        finally:
            with contextlib.suppress(OSError, StoreError):  # the next backup tries again, and reports it
                clear_away(part)
                clear_away(previous)


def _dated_path(path: Path, taken_at: float) -> Path:
    dated = f"{path}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(taken_at))}"
    names = itertools.chain([dated], (f"{dated}-{number}" for number in itertools.count(2)))
    return Path(next(name for name in names if not os.path.lexists(name)))


def _check_replaceable(path: Path) -> None:
    if not os.path.lexists(path):
        return
    is_directory = path.is_dir() and not path.is_symlink()
    if is_directory and not os.listdir(path):
        return
    if is_directory and _has_been_started(path):
        remedy = "It may have newer data. Choose another path, or remove the directory."
        raise _refusal("a cluster runs on this directory, or has run on it", path, remedy)
    if not is_directory or (marker := read_marker(path)) is None:
        remedy = "Choose another path, or remove the existing one. To replace a file, give --rules-only."
        raise _refusal("the path already exists and is not a full backup", path, remedy)
    for found in path.rglob("*"):
        name = str(found.relative_to(path))
        # A look with sqlite3 can leave these two behind.
        if name.removesuffix("-wal").removesuffix("-shm") not in (*marker.files, MARKER_FILE, LOCK_FILE):
            remedy = "Move that file away, or choose another path."
            raise _refusal("the previous backup has a file that does not belong to it", found, remedy)


def _has_been_started(directory: Path) -> bool:
    """A start removes the marker. Commands that only look at the accounts leave the lock file too."""
    try:
        with (directory / LOCK_FILE).open("rb") as lock:
            return not (try_lock(lock.fileno()) and (directory / MARKER_FILE).exists())
    except FileNotFoundError:
        return False


def _refusal(condition: str, path: Path, remedy: str) -> StoreError:
    return StoreError(
        condition,
        seen=str(path),
        limit="a new path, an empty directory or an unused full backup",
        remedy=f"Nothing was changed. {remedy}",
    )


def _mark_incomplete(directory: Path) -> None:
    (directory / INCOMPLETE_FILE).touch(0o600)
    sync_directory(directory)


@fault_point("full.discard")
def _discard(directory: Path) -> None:
    """Delete a leftover, such that what a kill leaves of it is seen to be incomplete."""
    if not os.path.lexists(directory):
        return
    if directory.is_symlink() or not (directory / INCOMPLETE_FILE).exists():
        _check_replaceable(directory)
        _mark_incomplete(directory)
    for path in directory.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != INCOMPLETE_FILE:
            path.unlink()
    (directory / INCOMPLETE_FILE).unlink()
    directory.rmdir()


@fault_point("full.replace")
def _put_in_place(part: Path, path: Path, previous: Path) -> None:
    (part / INCOMPLETE_FILE).unlink()
    sync_directory(part)
    if not path.exists():
        part.rename(path)
    elif not _exchanged(part, path):
        path.rename(previous)
        try:
            part.rename(path)
        except OSError:
            previous.rename(path)
            raise
    with contextlib.suppress(PermissionError):  # a parent that is writable but not readable cannot be synced
        sync_directory(path.parent)


def _exchanged(first: Path, second: Path) -> bool:
    """Swap two names in one step; return False where that is not possible, as on NFS."""
    rename = getattr(ctypes.CDLL(None, use_errno=True), "renameat2", None)
    if rename is None:
        return False
    if rename(_AT_FDCWD, os.fsencode(first), _AT_FDCWD, os.fsencode(second), _RENAME_EXCHANGE) == 0:
        return True
    if (number := ctypes.get_errno()) in (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.EPERM):
        return False
    raise OSError(number, os.strerror(number), str(second))
