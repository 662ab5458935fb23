"""Turns a full backup into an ordinary data directory, at the first start on it.

The copy is checked once, and then gets the empty file ``recovering``. That file stays until the cluster has
skipped all numbers that the lost host may have given out, so the next start repeats an interrupted recovery.
An operator who creates the file accepts an incomplete copy.
"""

import contextlib
import logging
from collections.abc import Iterator
from pathlib import Path

from pubsub_cluster.base.errors import StartError, StoreError
from pubsub_cluster.coordinator.access.account_file import ACCOUNTS_FILE
from pubsub_cluster.coordinator.maintenance.full_backup.last_backup import LastBackup
from pubsub_cluster.coordinator.maintenance.full_backup.marker import (
    DATABASES,
    INCOMPLETE_FILE,
    MARKER_FILE,
    Marker,
    read_marker,
    read_spare_marker,
    remove_markers,
)
from pubsub_cluster.coordinator.storage.admin_log import ADMIN_LOG_FILE
from pubsub_cluster.coordinator.storage.reserve import RESERVE_FILE
from pubsub_cluster.coordinator.storage.sqlite_checks import SQLITE_ERRORS
from pubsub_cluster.health.status import recovery_notice
from pubsub_cluster.protocol.paths import sync_directory
from pubsub_cluster.registry.index_cache import CACHE_FILE
from pubsub_cluster.registry.snapshots import SNAPSHOT_DIR
from pubsub_cluster.storage.watermarks import MARKS_FILE
from pubsub_cluster.system.log_setup import event

RECOVERING_FILE = "recovering"
SKIPPED_HANDLES = 100_000_000
"""Handles cannot follow the clock as sequences do, because alerts store only their low 32 bits."""
CACHES = (SNAPSHOT_DIR, CACHE_FILE, ADMIN_LOG_FILE)
"""A start does without these, also if they are damaged, so a copy may leave them out."""
log = logging.getLogger("pubsub_cluster.coordinator")


def begin_recovery(data_dir: Path, last_backup: LastBackup) -> bool:
    """Return whether this start is from a full backup. If so, `end_recovery` must follow.

    Raises
    ------
    StartError, StoreError
        The backup, or this copy of it, is incomplete. Nothing was changed.
    """
    if (data_dir / INCOMPLETE_FILE).exists():
        raise StartError(
            "the directory is an incomplete backup",
            seen=str(data_dir),
            remedy="Start on a complete one. The previous backup, if any, has this name without `.part`.",
        )
    spares = (read_spare_marker(data_dir / name) for name in DATABASES)
    marker = read_marker(data_dir) or next(filter(None, spares), None)
    if not (data_dir / RECOVERING_FILE).exists():
        if marker is None and not _has_damaged_marker(data_dir):
            return False
        _check_complete(data_dir, marker)
    with _explained():
        (data_dir / RECOVERING_FILE).touch(0o600)
        sync_directory(data_dir)
        if marker is not None:
            last_backup.succeeded(marker.taken_at)
        remove_markers(data_dir)  # or a later backup would replace this directory
    last_backup.is_source = True
    if (taken_at := last_backup.taken_at) is not None:
        log.warning("%s", recovery_notice(taken_at), extra=event("recovering", taken_at=taken_at))
    return True


def end_recovery(data_dir: Path) -> None:
    """Take note that the new numbers are stored; raises `StartError`."""
    with _explained():
        (data_dir / RECOVERING_FILE).unlink()
        sync_directory(data_dir)


def _has_damaged_marker(data_dir: Path) -> bool:
    """Only a start creates the reserve. Beside it, an unreadable ``backup.json`` is the user's own file."""
    return (data_dir / MARKER_FILE).exists() and not (data_dir / RESERVE_FILE).exists()


def _check_complete(data_dir: Path, marker: Marker | None) -> None:
    found = {MARKER_FILE: "is damaged"} if marker is None else dict(_faults(data_dir, marker))
    faults: list[str] = []
    harmless: list[str] = []
    for name, fault in found.items():
        (harmless if name.partition("/")[0] in CACHES else faults).append(f"{name} {fault}")
    if not faults:
        if harmless:
            log.warning("Starting without some of the backup's caches: %s.", "; ".join(harmless))
        return
    # The marks would refuse a database that lacks their commits.
    loses_database = any(name in found or not (data_dir / name).exists() for name in DATABASES)
    marks = f" and {data_dir / MARKS_FILE}," if loses_database else ""
    raise StoreError(
        f"the copy of the backup is incomplete: {'; '.join(faults)}",
        seen=str(data_dir),
        remedy="Nothing was changed. Copy the backup again, or take an earlier one. To start anyway and "
        f"lose what these files hold, remove them{marks} and create the empty file "
        f"{data_dir / RECOVERING_FILE}.",
    )


def _faults(data_dir: Path, marker: Marker) -> Iterator[tuple[str, str]]:
    for name in marker.files:
        if not (path := data_dir / name).exists():
            yield name, "is missing"
        # `account revoke` may have shortened the accounts, which have their own checksum.
        elif name != ACCOUNTS_FILE and (size_bytes := path.stat().st_size) < marker.sizes.get(name, 0):
            yield name, f"has {size_bytes:,} of {marker.sizes[name]:,} bytes"


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except (OSError, *SQLITE_ERRORS) as error:
        remedy = "Make the directory writable for the cluster's user, and check that its volume has room."
        raise StartError("the backup cannot be used", seen=str(error), remedy=remedy) from error
