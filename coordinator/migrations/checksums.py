"""Adds checksums to the JSON files that an earlier release, or an operator, wrote without one."""

import contextlib
import logging
from pathlib import Path

import msgspec

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.access.account_file import (
    ACCOUNTS_FILE,
    read_accounts,
    read_server_key,
    write_accounts,
)
from pubsub_cluster.coordinator.storage.settings_file import SETTINGS_FILE, Settings, write_settings
from pubsub_cluster.storage.checked_json import CHECKSUM_KEY

log = logging.getLogger("pubsub_cluster.coordinator")


def add_checksums(data_dir: Path) -> None:
    """Rewrite the files that lack a checksum. They stay usable if that fails, as on a full disk."""
    try:
        if _unchecked(data_dir / ACCOUNTS_FILE) is not None:
            stored = read_accounts(data_dir)
            write_accounts(data_dir, stored.accounts, stored.quotas, read_server_key(data_dir, stored))
        settings = _unchecked(data_dir / SETTINGS_FILE)
        # Settings that this version does not understand are left as they are.
        if settings is not None and settings.keys() <= set(Settings.__struct_fields__):
            with contextlib.suppress(msgspec.ValidationError):
                write_settings(data_dir, msgspec.convert(settings, Settings))
    except StoreError as error:
        log.warning("a stored file stays without a checksum: %s", error)


def _unchecked(path: Path) -> dict[str, object] | None:
    """Return the members of a readable file that has no checksum."""
    try:
        members = msgspec.json.decode(path.read_bytes(), type=dict[str, object])
    except OSError, ValueError, msgspec.DecodeError:
        return None
    return None if CHECKSUM_KEY in members else members
