"""One-time login links.

A pending link is an empty file in the private data directory, named by the hash of its code. So only the
cluster's owner can make one, it survives restarts, and deleting the file redeems it atomically.
"""

import contextlib
import os
import secrets
import time
from pathlib import Path

from pubsub_cluster.base.errors import AuthenticationError, CallerError
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.protocol.access import token_hash
from pubsub_cluster.system.users import as_owner_of

LINK_VALID_S = 3_600.0
FOLDER = "logins"


def new_login_link(data_dir: Path, url: str) -> str:
    """Return a link to the gateway at `url`. The code is in the fragment, which proxies never see."""
    folder, code = data_dir / FOLDER, secrets.token_urlsafe(24)
    with as_owner_of(data_dir):
        folder.mkdir(mode=0o700, exist_ok=True)
        if (owner := folder.lstat().st_uid) != os.geteuid():
            raise CallerError(
                "the folder for login links belongs to another user than the cluster's",
                seen=owner,
                limit=os.geteuid(),
                remedy=f"It holds only unused links. Remove it: sudo rm -r {shell_word(str(folder))}",
            )
        _remove_expired(data_dir)
        _path(data_dir, code).touch(mode=0o600)
    return f"{url}/#login={code}"


def redeem(data_dir: Path, code: str) -> None:
    """Use up a link's code, or raise `AuthenticationError`."""
    _remove_expired(data_dir)
    try:
        _path(data_dir, code).unlink()
    except FileNotFoundError, PermissionError:  # `login` explains the latter
        raise AuthenticationError(
            "the login link is unknown, used or expired", remedy="Get a new one with `pubsub-cluster login`."
        ) from None


def _path(data_dir: Path, code: str) -> Path:
    return data_dir / FOLDER / token_hash(code.encode(errors="replace"))


def _remove_expired(data_dir: Path) -> None:
    for path in (data_dir / FOLDER).glob("*"):
        with contextlib.suppress(FileNotFoundError):
            if time.time() - path.stat().st_mtime > LINK_VALID_S:
                path.unlink()
