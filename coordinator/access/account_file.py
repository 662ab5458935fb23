"""The files that hold accounts, quotas and the cluster's own CURVE key.

Either file alone shows that keys are required, so losing one does not open the TCP port.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import msgspec
import zmq

from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.language.tenants import DEFAULT_TENANT
from pubsub_cluster.protocol.access import Role
from pubsub_cluster.shm.files.packed_file import PART_SUFFIX, put_in_place
from pubsub_cluster.system.fault_points import fault_point

ACCOUNTS_FILE, SERVER_KEY_FILE = "accounts.json", "server.key"
FORMAT = 1


class Account(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An account, or a temporary token: that has `expires_at` (seconds since the epoch) and no key."""

    roles: Annotated[list[Role], msgspec.Meta(min_length=1)]
    token_hash: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
    public_key: Annotated[str, msgspec.Meta(pattern="^[!-}]{40}$")] | None = None
    tenant: str = DEFAULT_TENANT
    owner: str | None = None
    expires_at: float | None = None


class AccountFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `ACCOUNTS_FILE`: accounts by name, and quotas by tenant."""

    format: int
    requires_keys: bool
    accounts: dict[str, Account]
    quotas: dict[str, dict[str, int]]


class _Version(msgspec.Struct):
    format: int


def read_accounts(data_dir: Path) -> AccountFile:
    """Return the stored accounts; raise `StoreError` if the file is damaged or of another format."""
    path = data_dir / ACCOUNTS_FILE
    try:
        text = path.read_bytes()
        if (found := msgspec.json.decode(text, type=_Version).format) != FORMAT:
            remedy = "Use the version of pubsub-cluster that wrote it."
            raise StoreError(f"{path} has an unknown format", seen=found, limit=FORMAT, remedy=remedy)
        return msgspec.json.decode(text, type=AccountFile)
    except FileNotFoundError:
        return AccountFile(FORMAT, False, {}, {})
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise _unreadable(path, error) from None


def write_accounts(data_dir: Path, contents: AccountFile) -> None:
    """Replace the stored accounts durably, or raise `StoreError`."""
    _write(data_dir / ACCOUNTS_FILE, msgspec.json.encode(contents))


def read_server_key(data_dir: Path, is_required: bool) -> bytes | None:
    """Return the cluster's secret key if it has one; raise `StoreError` if it is damaged or was lost."""
    path = data_dir / SERVER_KEY_FILE
    if not is_required and not path.exists():
        return None
    try:
        key = path.read_bytes().strip()
        zmq.curve_public(key)
    except (OSError, ValueError, zmq.ZMQError) as error:
        raise _unreadable(path, error) from None
    return key


def create_server_key(data_dir: Path) -> bytes:
    """Generate, store and return the cluster's secret key, or raise `StoreError`."""
    _, secret = zmq.curve_keypair()
    _write(data_dir / SERVER_KEY_FILE, secret)
    return secret


def _unreadable(path: Path, error: Exception) -> StoreError:
    return StoreError(
        f"{path} cannot be read",
        seen=str(error),
        remedy=f"Restore it from a copy. Or remove {ACCOUNTS_FILE} and {SERVER_KEY_FILE}, and add the "
        "accounts again before you start with --listen.",
    )


@fault_point("accounts.write")
def _write(path: Path, data: bytes) -> None:
    part = path.with_name(path.name + PART_SUFFIX)
    try:
        with open(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(data + b"\n")
            file.flush()
            os.fsync(file.fileno())
        put_in_place(part, path)
    except OSError as error:
        raise StoreError(
            f"{path} cannot be written",
            seen=error.strerror,
            remedy="No account was changed. Free disk space or make the directory writable; try again.",
        ) from error
