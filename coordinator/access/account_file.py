"""The files that hold accounts, quotas and the cluster's own CURVE key."""

import zlib
from pathlib import Path
from typing import Annotated

import msgspec
import zmq

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.protocol.access import Role
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked
from pubsub_cluster.storage.packed_file import write_atomically
from pubsub_cluster.system.fault_points import fault_point

ACCOUNTS_FILE, SERVER_KEY_FILE = "accounts.json", "server.key"
FORMAT, FORMAT_WITHOUT_CHECKSUM = 2, 1
SITE_ACCOUNT = "site"


class Account(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An account, or a temporary token: that has `expires_at` (seconds since the epoch) and no key."""

    roles: Annotated[list[Role], msgspec.Meta(min_length=1)]
    token_hash: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
    public_key: Annotated[str, msgspec.Meta(pattern="^[!-}]{40}$")] | None = None
    tenant: str = DEFAULT_TENANT
    owner: str | None = None
    expires_at: float | None = None


class AccountFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The contents of `ACCOUNTS_FILE`: accounts by name, quotas by tenant, and a checksum of the key."""

    format: int
    requires_keys: bool
    accounts: dict[str, Account]
    quotas: dict[str, dict[str, int]]
    server_key_crc: int | None = None
    was_site_revoked: bool = False  # then no start adds `SITE_ACCOUNT`


class _Version(msgspec.Struct):
    format: int


def read_accounts(data_dir: Path) -> AccountFile:
    """Return the stored accounts; raise `StoreError` if the file is damaged or of another format."""
    path = data_dir / ACCOUNTS_FILE
    try:
        text = path.read_bytes()
        if (found := msgspec.json.decode(text, type=_Version).format) not in (
            FORMAT_WITHOUT_CHECKSUM,
            FORMAT,
        ):
            remedy = "Use the version of pubsub-cluster that wrote it."
            raise StoreError(f"{path} has an unknown format", seen=found, limit=FORMAT, remedy=remedy)
        return msgspec.convert(decode_checked(text, is_required=False), AccountFile)
    except FileNotFoundError:
        return AccountFile(FORMAT, False, {}, {})
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise _unreadable(path, error) from None


def write_accounts(
    data_dir: Path,
    accounts: dict[str, Account],
    quotas: dict[str, dict[str, int]],
    server_key: bytes | None,
    was_site_revoked: bool = False,
) -> None:
    """Replace the stored accounts durably, or raise `StoreError`."""
    key_crc = None if server_key is None else zlib.crc32(server_key)
    contents = AccountFile(FORMAT, server_key is not None, accounts, quotas, key_crc, was_site_revoked)
    _write(data_dir / ACCOUNTS_FILE, encode_checked(contents))


def read_server_key(data_dir: Path, stored: AccountFile) -> bytes | None:
    """Return the cluster's secret key if it has one; raise `StoreError` if it is damaged or was lost."""
    path = data_dir / SERVER_KEY_FILE
    if not stored.requires_keys and not path.exists():
        return None
    try:
        key = path.read_bytes().strip()
        if stored.server_key_crc not in (None, zlib.crc32(key)):
            raise ValueError(f"it does not match its checksum in {ACCOUNTS_FILE}")
        zmq.curve_public(key)
    except (OSError, ValueError, zmq.ZMQError) as error:
        raise _unreadable(path, error) from None
    return key


def create_server_key(data_dir: Path) -> bytes:
    """Generate, store and return the cluster's secret key, or raise `StoreError`."""
    _, secret = zmq.curve_keypair()
    write_server_key(data_dir, secret)
    return secret


def write_server_key(data_dir: Path, secret: bytes) -> None:
    """Replace the cluster's secret key durably, or raise `StoreError`."""
    _write(data_dir / SERVER_KEY_FILE, secret)


def _unreadable(path: Path, error: Exception) -> StoreError:
    return StoreError(
        f"{path} cannot be read",
        seen=str(error),
        remedy=f"Restore it from a copy. Or remove {ACCOUNTS_FILE} and {SERVER_KEY_FILE}, and add the "
        "accounts again.",
    )


@fault_point("accounts.write")
def _write(path: Path, data: bytes) -> None:
    try:
        write_atomically(path, data + b"\n")
    except OSError as error:
        raise StoreError(
            f"{path} cannot be written",
            seen=error.strerror,
            remedy="No account was changed. Free disk space or make the directory writable; try again.",
        ) from error
