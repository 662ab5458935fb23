"""Account calls on the data directory of a stopped cluster, so that its TCP port need never be open."""

import os
from pathlib import Path
from typing import Any

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.client.operations.accounts import AccountCalls
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.protocol.paths import LOCK_FILE, ensure_private_dir
from pubsub_cluster.system.file_lock import try_lock


class OfflineAccounts(AccountCalls):
    """Changes the account files directly, under the coordinator's lock."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = ensure_private_dir(data_dir)

    async def _account_request(
        self, action: str, name: str | None, settings: dict[str, Any]
    ) -> dict[str, Any]:
        with open(os.open(self._data_dir / LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600), "rb") as lock:
            if not try_lock(lock.fileno()):
                raise BusyError(
                    "the data directory is in use, but no cluster answers there yet",
                    seen=str(self._data_dir),
                    remedy="Try again in a moment.",
                )
            return Accounts(self._data_dir).answer({"action": action, "name": name, "settings": settings})
