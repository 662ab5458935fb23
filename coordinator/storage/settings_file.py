"""Persists the settings made with ``tune`` in the data directory.

They have their own file because the event loop writes them and must not wait for the commit thread, and
because they do not belong in backups.
"""

from __future__ import annotations

import contextlib
import logging
import os
from pathlib import Path

import msgspec

from pubsub_cluster.coordinator.storage.statistics_file import ImportedStatistics
from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.shm.files.packed_file import PART_SUFFIX, put_in_place
from pubsub_cluster.tuner.messages import FrozenTable

SETTINGS_FILE = "settings.json"
SETTINGS_FORMAT = 1
log = logging.getLogger(__name__)


class Settings(msgspec.Struct, frozen=True):
    """The persisted tuning settings.

    Attributes
    ----------
    values : dict of str to float
        Overrides by name.
    is_frozen : bool
    tables : tuple of FrozenTable or None
        The frozen tables, once known.
    statistics : ImportedStatistics or None
        Imported statistics; None uses a sample of live events.
    format : int
        Missing in the files of release 0.1.0.
    """

    values: dict[str, float] = {}
    is_frozen: bool = False
    tables: tuple[FrozenTable, ...] | None = None
    statistics: ImportedStatistics | None = None
    format: int = SETTINGS_FORMAT


def read_settings(data_dir: Path) -> Settings:
    """Return the stored settings. Whatever is unreadable or unknown is skipped with a warning.

    Raises
    ------
    StoreError
        The file has another format, which the next write would destroy.
    """
    path = data_dir / SETTINGS_FILE
    try:
        stored = msgspec.json.decode(path.read_bytes(), type=dict[str, object])
        if stored.get("format", SETTINGS_FORMAT) != SETTINGS_FORMAT:
            raise StoreError(
                "the settings file has an unsupported format",
                seen=stored["format"],
                limit=SETTINGS_FORMAT,
                remedy=f"Start the version of pubsub-cluster that wrote it, or remove {path}.",
            )
        if unknown := sorted(stored.keys() - set(Settings.__struct_fields__)):
            log.warning("ignoring the stored keys %s, which are unknown (%s)", unknown, path)
        return msgspec.convert(stored, Settings)
    except FileNotFoundError:
        return Settings()
    except (OSError, UnicodeDecodeError, msgspec.DecodeError) as error:
        log.warning("ignoring the stored `tune set` settings: %s (%s)", error, path)
        return Settings()


def write_settings(data_dir: Path, settings: Settings) -> None:
    """Save the settings atomically and durably.

    Raises
    ------
    StoreError
    """
    path = data_dir / SETTINGS_FILE
    part = path.with_name(path.name + PART_SUFFIX)
    try:
        descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(msgspec.json.format(msgspec.json.encode(settings), indent=1))
            file.flush()
            os.fsync(file.fileno())
        put_in_place(part, path)
    except OSError as error:
        with contextlib.suppress(OSError):
            part.unlink(missing_ok=True)
        raise StoreError(
            "the settings could not be saved",
            seen=f"{error} ({path})",
            remedy="Nothing was set. Free disk space, or make the data directory writable; try again.",
        ) from error
