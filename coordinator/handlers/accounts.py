"""The `account` request, and the status of one tenant."""

import logging
from dataclasses import dataclass
from typing import Any

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.access.control import AccessControl
from pubsub_cluster.coordinator.access.quotas import PublishQuotas, SubscriptionQuotas
from pubsub_cluster.coordinator.access.webhook_accounts import WebhookAccounts
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.transport.backend import Backend
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.protocol.access import QUOTAS

log = logging.getLogger("pubsub_cluster.coordinator")


@dataclass(kw_only=True, eq=False, repr=False)
class AccountHandler:
    """Changes accounts and quotas, and closes a test cluster's keyless port at the first account."""

    resources: Resources
    access: AccessControl
    frontend: Frontend
    backend: Backend
    webhooks: WebhookAccounts
    subscription_quotas: SubscriptionQuotas
    publish_quotas: PublishQuotas
    _is_tcp_open: bool = False

    def answer(self, header: dict[str, Any]) -> dict[str, Any]:
        """Carry out the request; errors are those of `Accounts.answer`."""
        try:
            answer = self.access.change(header)
        finally:  # the key may be stored even if the account was not
            if self._is_tcp_open and self.access.accounts.server_key is not None:
                self._require_keys()
        if header["action"] == "revoke":
            return answer | {"suspended_queues": self.webhooks.suspend_revoked(answer["name"])}
        return self.tenant_status(answer["tenant"]) if header["action"] == "quota" else answer

    def tenant_status(self, tenant: str) -> dict[str, Any]:
        """Return a tenant's quotas and usage."""
        quotas = dict.fromkeys(QUOTAS) | self.access.accounts.quotas.get(tenant, {})
        usage = self.subscription_quotas.usage(tenant) | self.publish_quotas.usage(tenant)
        return {"tenant": tenant, "quotas": quotas, "usage": usage}

    def listen(self) -> None:
        """Bind the TCP port if one is configured; raises `StartError`."""
        if (endpoint := self.resources.config.listen) is not None:
            server_key = self.access.accounts.server_key
            self._is_tcp_open = server_key is None
            self.frontend.listen(endpoint, server_key, self.access.admit_key)

    def _require_keys(self) -> None:
        log.info("the TCP port now requires keys; closing its connections")
        self.backend.unwatch(self.frontend.sockets)
        try:
            self.listen()
        except StartError as error:  # the account exists, so its requester must get the reply
            log.error("the TCP port stays closed until the next start: %s", error)
