"""``start --site-credentials``: makes sure that a file has working credentials, before the TCP port opens.

The file is written before the account. After a crash in between it does not work, so the next start replaces
it. The other order would end a working key although its successor cannot be written.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Any

import msgspec
import zmq

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.access.account_file import Account
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.protocol.access import Role, new_secrets, token_hash
from pubsub_cluster.protocol.paths import make_directory
from pubsub_cluster.shm.files.packed_file import write_atomically
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import event

ACCOUNT = "site"
ROLES = [Role.PUBLISHER, Role.SUBSCRIBER]
FILE_MODE, FOLDER_MODE = 0o640, 0o750  # the site reads them through the cluster's group
log = logging.getLogger("pubsub_cluster.coordinator")


class _Secrets(msgspec.Struct):
    server_key: str
    public_key: str
    secret_key: str
    token: str


def ensure_site_credentials(accounts: Accounts, path: Path) -> None:
    """Leave a file that works alone. Otherwise give it new secrets of the account ``site``.

    Raises
    ------
    StartError, StoreError
        A file cannot be read or written; no account has changed.
    """
    try:
        found = _read(path)
        if found is not None and _works(found, accounts):
            return
        public, secret = new_secrets()
        # An operator may have given the account other rights.
        earlier = accounts.by_name.get(ACCOUNT) or Account(ROLES, public["token_hash"])
        account = msgspec.structs.replace(earlier, **public)
        _write(path, accounts.describe(ACCOUNT, account) | secret)
    except OSError as error:
        raise StartError(
            "the file for the site's credentials cannot be read or written",
            seen=f"{error.filename}: {error.strerror}",
            remedy="Let the cluster's user write to its folder, or change --site-credentials.",
        ) from None
    accounts.put(ACCOUNT, account)
    if earlier.public_key is None and found is None:
        log.info("added the account %r, with its credentials in %s", ACCOUNT, path, extra=event("site_added"))
    else:
        text = (
            "%s had no working credentials, so the account %r has new ones; restart the programs that use it"
        )
        log.warning(text, path, ACCOUNT, extra=event("site_rotated"))


def _read(path: Path) -> _Secrets | None:
    """Return the file's secrets. Any other contents are set aside, because the name may be a mistake."""
    try:
        contents = path.read_bytes()
    except FileNotFoundError:
        return None
    try:
        return msgspec.json.decode(contents.decode("utf-8-sig"), type=_Secrets)
    except (ValueError, RecursionError):
        if contents:
            write_atomically(aside := path.with_name(f"{path.name}.replaced"), contents)
            log.warning("%s has no credentials; its contents are now in %s", path, aside)
        return None


def _works(found: _Secrets, accounts: Accounts) -> bool:
    if accounts.server_key is None or found.server_key != zmq.curve_public(accounts.server_key).decode():
        return False
    try:
        public_key = zmq.curve_public(found.secret_key.encode()).decode()
    except (ValueError, zmq.ZMQError):
        return False
    known = {(one.public_key, one.token_hash) for one in accounts.by_name.values()}
    return public_key == found.public_key and (public_key, token_hash(found.token.encode())) in known


@fault_point("site.write")
def _write(path: Path, credentials: dict[str, Any]) -> None:
    if make_directory(path.parent, FOLDER_MODE):
        path.parent.chmod(FOLDER_MODE)  # whatever the umask
    write_atomically(path, msgspec.json.encode(credentials) + b"\n", FILE_MODE, exact_mode=True)
