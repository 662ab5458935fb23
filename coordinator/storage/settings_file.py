"""Persists the settings made with ``tune`` in the data directory.

They have their own file because the event loop writes them and must not wait for the commit thread, and
because they do not belong in backups.
"""

import logging
from pathlib import Path

import msgspec

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.storage.statistics_file import ImportedStatistics
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked
from pubsub_cluster.storage.packed_file import write_atomically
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
        text = path.read_bytes()
        stored = msgspec.json.decode(text, type=dict[str, object])
        if stored.get("format", SETTINGS_FORMAT) != SETTINGS_FORMAT:
            raise StoreError(
                "the settings file has an unsupported format",
                seen=stored["format"],
                limit=SETTINGS_FORMAT,
                remedy=f"Start the version of pubsub-cluster that wrote it, or remove {path}.",
            )
        stored = decode_checked(text, is_required=False)
        if unknown := sorted(stored.keys() - set(Settings.__struct_fields__)):
            log.warning("ignoring the stored keys %s, which are unknown (%s)", unknown, path)
        return msgspec.convert(stored, Settings)
    except FileNotFoundError:
        return Settings()
    except (OSError, ValueError, msgspec.DecodeError) as error:
        log.warning("ignoring the stored `tune set` settings: %s (%s)", error, path)
        return Settings()


def write_settings(data_dir: Path, settings: Settings) -> None:
    """Save the settings atomically and durably.

    Raises
    ------
    StoreError
    """
    path = data_dir / SETTINGS_FILE
    try:
        write_atomically(path, msgspec.json.format(encode_checked(settings), indent=1))
    except OSError as error:
        raise StoreError(
            "the settings could not be saved",
            seen=f"{error.strerror} ({path})",
            remedy="Nothing was set. Free disk space, or make the data directory writable; try again.",
        ) from error
