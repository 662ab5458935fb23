"""``start --listen`` and ``--site-credentials``: no TCP port opens without a key, and the site has one.

A new account is stored before its file is written, so a file without its account means a revocation. A new
key of an existing account is written to the file first. The other order would end a working key although its
successor cannot be written. After a crash in between, the next start gives the account another key.
"""

import contextlib
import itertools
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import zmq

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.access.account_file import SITE_ACCOUNT, Account
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE
from pubsub_cluster.coordinator.transport.sockets import check_bindable
from pubsub_cluster.protocol.access import Role, new_secrets, token_hash
from pubsub_cluster.protocol.paths import make_directory
from pubsub_cluster.storage.packed_file import write_atomically
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import event

ROLES = [Role.PUBLISHER, Role.SUBSCRIBER]
FILE_MODE, FOLDER_MODE = 0o640, 0o750  # the site reads them through the cluster's group
log = logging.getLogger("pubsub_cluster.coordinator")


class _Secrets(msgspec.Struct):
    server_key: str
    public_key: str
    secret_key: str
    token: str
    name: str = SITE_ACCOUNT


def check_start(config: ClusterConfig, accounts: Accounts) -> None:
    """Raise `StartError` if the TCP port would have no key, or the key file shows that data is missing."""
    if config.site_credentials is None:
        if config.listen is not None and accounts.server_key is None and not config.injected_clock:
            raise StartError(
                "a TCP port needs an account, and this cluster has none",
                seen=config.listen,
                remedy="Add --site-credentials FILE and give the clients that file, or run "
                "`pubsub-cluster account add` first.",
            )
        return
    found = _secrets_in(_contents_of(path := Path(config.site_credentials)))
    is_new = accounts.server_key is None or not (config.data_dir / STORE_FILE).exists()
    if is_new and found is not None and found.server_key != accounts.public_key:
        raise StartError(
            "the site's key file belongs to a cluster that is not in this data directory",
            seen=f"{path} and {config.data_dir}",
            remedy="Check --data and that its volume is mounted, or recover from a backup. To go on without "
            f"that cluster's data, remove {path}.",
        )


def ensure_site_credentials(accounts: Accounts, path: Path, listen: str | None) -> None:
    """Give a file new secrets of the account ``site``, unless it works or its access has been ended.

    Raises
    ------
    StartError, StoreError
        A file cannot be read or written, or the port is taken; no working key has ended.
    """
    found = _secrets_in(contents := _contents_of(path))
    own = found if found is not None and found.server_key == accounts.public_key else None
    if own is not None and _works(own, accounts):
        return
    earlier = accounts.by_name.get(SITE_ACCOUNT)
    name = SITE_ACCOUNT if own is None else own.name
    # The reader of another account's file must not get the rights of the site.
    if name != SITE_ACCOUNT or (earlier is None and (own is not None or accounts.was_site_revoked)):
        text = "%s stays without working credentials, because those of %r were ended; see `account add`"
        log.warning(text, path, name, extra=event("site_revoked"))
        return
    public, secret = new_secrets()
    # An operator may have given the account other rights.
    account = msgspec.structs.replace(earlier or Account(ROLES, public["token_hash"]), **public)
    with _explained():
        if own is None and contents:  # the name of the file or of the data directory may be a mistake
            if listen is not None:
                check_bindable(listen)  # else the file's own cluster may be running there
            _set_aside(path, contents)
        if earlier is None:
            _write(path, accounts.put(name, account) | secret)
        else:
            _write(path, accounts.describe(name, account) | secret)
            accounts.put(name, account)
    if earlier is None and not contents:
        log.info("added the account %r, with its credentials in %s", name, path, extra=event("site_added"))
    else:
        text = (
            "%s had no working credentials, so the account %r has new ones; restart the programs that use it"
        )
        log.warning(text, path, name, extra=event("site_rotated"))


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StartError(
            "the file for the site's credentials cannot be read or written",
            seen=f"{error.filename}: {error.strerror}",
            remedy="Let the cluster's user write to its folder, or change --site-credentials.",
        ) from None


def _contents_of(path: Path) -> bytes:
    with _explained():
        return path.read_bytes() if path.exists() else b""


def _secrets_in(contents: bytes) -> _Secrets | None:
    try:
        return msgspec.json.decode(contents.decode("utf-8-sig"), type=_Secrets)
    except ValueError, RecursionError:
        return None


def _set_aside(path: Path, contents: bytes) -> None:
    names = (path.with_name(f"{path.name}.replaced-{number}") for number in itertools.count(1))
    aside = next(one for one in names if not one.exists() or one.read_bytes() == contents)
    write_atomically(aside, contents)
    log.warning("%s has no credentials of this cluster; its contents are kept in %s", path, aside)


def _works(found: _Secrets, accounts: Accounts) -> bool:
    try:
        public_key = zmq.curve_public(found.secret_key.encode()).decode()
    except ValueError, zmq.ZMQError:
        return False
    known = {(one.public_key, one.token_hash) for one in accounts.by_name.values()}
    return public_key == found.public_key and (public_key, token_hash(found.token.encode())) in known


@fault_point("site.write")
def _write(path: Path, credentials: dict[str, Any]) -> None:
    if make_directory(path.parent, FOLDER_MODE):
        path.parent.chmod(FOLDER_MODE)  # whatever the umask
    write_atomically(path, msgspec.json.encode(credentials) + b"\n", FILE_MODE, exact_mode=True)
