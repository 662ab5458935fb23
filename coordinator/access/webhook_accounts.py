"""Ties each webhook to the account that set it up, so that it does not outlast that account's rights."""

import logging
from functools import partial

from msgspec.structs import replace

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.rules import Principal
from pubsub_cluster.coordinator.queues.backlog.queues import NO_ACCOUNT, Definition, Queue
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.system.log_setup import event

log = logging.getLogger("pubsub_cluster.coordinator")


class WebhookAccounts:
    """Records who chose a webhook's URL and who knows its secret, and suspends those of revoked accounts."""

    def __init__(self, accounts: Accounts, durable: DurableService, feed: WebhookFeed) -> None:
        self._accounts, self._durable, self._feed = accounts, durable, feed
        self._unstored: set[Queue] = set()  # changed only in memory so far
        for queue in durable.outbox.queues:  # `account revoke` also works while the cluster is stopped
            self.suspend_if_revoked(queue)

    def name_of(self, who: Principal) -> str:
        """Return the name to record for a sender. A temporary token stands for the cluster's owner."""
        if who.account is None or self._accounts.by_name[who.account].expires_at is not None:
            return NO_ACCOUNT
        return who.account

    def takes_over(self, before: Definition, after: Definition, account: str) -> bool:
        """Return whether a ``put`` by `account` needs a secret that the previous holder does not know."""
        holder = before.secret_account
        if holder is None or holder == account:
            return False
        known = self._accounts.by_name.get(holder)
        sees_all_owners = holder == NO_ACCOUNT or (known is not None and known.owner is None)
        return _url(before) != _url(after) or (before.sole_owner != after.sole_owner and not sees_all_owners)

    def changes_hands(self, before: Definition, after: Definition, account: str) -> bool:
        """Return whether a ``put`` must end a rotated secret early, which the earlier party may know."""
        is_new_target = _url(before) != _url(after) and before.url_account not in (None, account)
        return is_new_target or before.sole_owner != after.sole_owner

    def attributed(self, before: Definition | None, after: Definition, account: str) -> Definition:
        """Return a definition that `account` has made or changed, with its account fields set."""
        if after.settings.webhook is None:
            return replace(after, url_account=None, secret_account=None, headers_account=None)
        if before is None or before.secret != after.secret:
            after = replace(after, secret_account=account)
        if before is None or _headers(before) != _headers(after):
            after = replace(after, headers_account=account)
        else:  # adopting a webhook does not reveal them
            after = replace(after, headers_account=before.headers_holder)
        is_adopted = after.suspended is None and self._is_revoked(after)
        if before is None or _url(before) != _url(after) or is_adopted:
            after = replace(after, url_account=account)
        return after

    def suspend_revoked(self, account: str) -> list[str]:
        """Suspend the webhooks of an account that has just been revoked; return the names of their queues."""
        queues = self._durable.outbox.queues
        own = [one for one in queues if one.definition is not None and one.definition.url_account == account]
        for queue in own:
            self.suspend_if_revoked(queue)
        return [queue.name for queue in own]

    def suspend_if_revoked(self, queue: Queue) -> None:
        """Suspend a webhook at once if its account no longer exists; `store` makes that durable."""
        defined = queue.definition
        if defined is None or not queue.is_open or defined.suspended or not self._is_revoked(defined):
            return
        reason = f"the account `{defined.url_account}` that chose its URL no longer exists"
        self._durable.outbox.redefine(queue, replace(defined, suspended=reason))
        self._feed.touch(queue)
        self._unstored.add(queue)
        extra = event("queue_suspended", tenant=queue.tenant, queue=queue.name)
        log.warning("the queue %s is suspended: %s", queue.name, reason, extra=extra)

    def store(self, changing: set[tuple[str, str]]) -> None:
        """Store the suspensions, so that a later account of the same name does not end them.

        `changing` has the tenants and names of queues with a write in progress, which must not be undone.
        """
        for queue in [one for one in self._unstored if (one.tenant, one.name) not in changing]:
            if queue in self._durable.outbox.queues:
                try:
                    self._durable.store_definition(queue, partial(self._on_stored, queue))
                except StoreError:  # the write queue is full; the next call continues
                    return
            self._unstored.remove(queue)

    def _on_stored(self, queue: Queue, error: StoreError | None) -> None:
        if error is not None:
            self._unstored.add(queue)

    def _is_revoked(self, defined: Definition) -> bool:
        if not defined.url_account:
            return False
        account = self._accounts.by_name.get(defined.url_account)
        return account is None or account.tenant != defined.tenant


def _headers(definition: Definition) -> dict[str, str] | None:
    return None if definition.settings.webhook is None else definition.settings.webhook.headers


def _url(definition: Definition) -> str | None:
    return None if definition.settings.webhook is None else definition.settings.webhook.url
