"""Calls about accounts and quotas. All but `whoami` are for the owner, on the local socket."""

import math
import time
from collections.abc import Iterable
from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.client.session import Session
from pubsub_cluster.language.record import name_text
from pubsub_cluster.protocol.access import Role, new_login_name, new_secrets
from pubsub_cluster.protocol.messages import Op


class AccountCalls:
    """Calls about access to the cluster; part of `Calls`."""

    _session: Session

    async def whoami(self) -> dict[str, Any]:
        """Return the ``account`` (None without credentials), ``tenant``, ``owner`` and ``roles``."""
        return dict((await self._session.ask(Op.WHOAMI, {})).header["result"])

    async def account_add(
        self, name: str, *, roles: Iterable[str], tenant: str = DEFAULT_TENANT, owner: str | None = None
    ) -> dict[str, Any]:
        """Create an account and return its credentials, which cannot be shown again.

        Parameters
        ----------
        name : str
        roles : iterable of {"publisher", "subscriber", "operator"}
        tenant : str
        owner : str, optional
            Restrict the account to this owner's subscriptions and notifications.
        """
        public, secret = new_secrets()
        rights = {
            "roles": [roles] if isinstance(roles, str) else list(roles),
            "tenant": tenant,
            "owner": name_text(owner),
        }
        return await self._account_request("add", name, rights | public) | secret

    async def account_list(self) -> list[dict[str, Any]]:
        """Return the accounts and temporary tokens, without secrets."""
        return list((await self._account_request("list", None, {}))["accounts"])

    async def account_rotate(self, name: str) -> dict[str, Any]:
        """Replace an account's credentials and return the new ones. The old ones stop working at once."""
        public, secret = new_secrets()
        return await self._account_request("rotate", name, public) | secret

    async def account_revoke(self, name: str) -> dict[str, Any]:
        """Remove an account, also from open connections; return what it was.

        Its subscriptions and queues stay. The webhooks whose URL it chose are suspended, and named in
        ``suspended_queues``.
        """
        return await self._account_request("revoke", name, {})

    async def temporary_token(self, valid_s: float = 43_200.0) -> dict[str, Any]:
        """Create a ``token`` with all roles in the default tenant; return it with its ``name``.

        It survives restarts, until it expires or is revoked.
        """
        if not 0 < valid_s < math.inf:
            raise CallerError("`valid_s` must be a positive number of seconds", seen=valid_s)
        public, secret = new_secrets()
        settings = {
            "roles": list(Role),
            "token_hash": public["token_hash"],
            "expires_at": time.time() + valid_s,
        }
        made = await self._account_request("add", new_login_name(), settings)
        return {**made, "token": secret["token"]}

    async def quota(self, /, tenant: str, **limits: int | None) -> dict[str, Any]:
        """Set some of a tenant's quotas; return all of them, and its usage.

        Parameters
        ----------
        tenant : str
        **limits : int or None
            ``subscriptions``, ``bytes``, ``event_rate``, ``durable_backlog``, ``durable_bytes`` or
            ``pending_bytes``. None removes the quota.
        """
        return await self._account_request("quota", tenant, limits)

    async def _account_request(
        self, action: str, name: str | None, settings: dict[str, Any]
    ) -> dict[str, Any]:
        fields = {"action": action, "name": name, "settings": settings}
        return dict((await self._session.ask(Op.ACCOUNT, fields)).header["result"])
