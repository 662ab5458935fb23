"""``start --site-credentials``: makes sure that a file has working credentials, before the TCP port opens.

The file is written before the account. After a crash in between it does not work, so the next start replaces
it. The other order would end a working key although its successor cannot be written.
"""

from __future__ import annotations

import itertools
import logging
from pathlib import Path
from typing import Any

import msgspec
import zmq

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.access.account_file import Account
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.transport.sockets import check_bindable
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


def ensure_site_credentials(accounts: Accounts, path: Path, listen: str | None) -> None:
    """Leave a file that works alone. Otherwise give it new secrets of the account ``site``.

    Raises
    ------
    StartError, StoreError
        A file cannot be read or written, or the port is taken; no account has changed.
    """
    try:
        contents = path.read_bytes() if path.exists() else b""
        found = _secrets_in(contents)
        if found is not None and found.server_key == accounts.public_key:
            if _works(found, accounts):
                return
        elif contents:  # the name of the file or of the data directory may be a mistake
            if listen is not None:
                check_bindable(listen)  # else the file's own cluster may be running there
            _set_aside(path, contents)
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
    if earlier.public_key is None and not contents:
        log.info("added the account %r, with its credentials in %s", ACCOUNT, path, extra=event("site_added"))
    else:
        text = (
            "%s had no working credentials, so the account %r has new ones; restart the programs that use it"
        )
        log.warning(text, path, ACCOUNT, extra=event("site_rotated"))


def _secrets_in(contents: bytes) -> _Secrets | None:
    try:
        return msgspec.json.decode(contents.decode("utf-8-sig"), type=_Secrets)
    except (ValueError, RecursionError):
        return None


def _set_aside(path: Path, contents: bytes) -> None:
    names = (path.with_name(f"{path.name}.replaced-{number}") for number in itertools.count(1))
    aside = next(one for one in names if not one.exists() or one.read_bytes() == contents)
    write_atomically(aside, contents)
    log.warning("%s has no credentials of this cluster; its contents are kept in %s", path, aside)


def _works(found: _Secrets, accounts: Accounts) -> bool:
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
