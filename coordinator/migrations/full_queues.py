"""Decides what a stored queue does when it is full, where an earlier release did not record the choice.

Release 0.2.0 did not store whether a user's own account had put a queue. Up to 0.8.0, a webhook dropped its
oldest notifications by default, and that default was stored as if someone had chosen it. A digest without
a key also delivered the matches of removed subscriptions then, and an upgrade takes nothing out of a queue.
A webhook that was stored without the account that chose its URL is taken to be that of its only owner.
"""

import logging
from collections.abc import Mapping

from msgspec import UNSET
from msgspec.structs import replace

from pubsub_cluster.coordinator.queues.backlog.queues import ALL_WAITING, Definition
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.system.log_setup import event

log = logging.getLogger("pubsub_cluster.coordinator")


def migrate_queues(outbox: OutboxStore, bound: Mapping[str, tuple[str, str]]) -> None:
    """Mark users' own queues as personal, and make all other webhooks refuse; raises `StoreError`.

    `bound` has the tenant and owner of each account with an owner. Call this before the queues are loaded,
    which would drop what exceeds a limit.
    """
    accounts = {owner: name for name, owner in bound.items()}
    changed, refusing = [], []
    for row, old in outbox.queues():
        if old is None:
            continue
        owner, webhook = (old.tenant, old.sole_owner or ""), old.settings.webhook
        is_own_target = webhook is None or bound.get(old.url_account or "") == owner
        new = replace(old, is_on_full_chosen=True)
        if not old.is_on_full_chosen and old.settings.key is None and old.settings.is_digest:
            new = replace(new, moved_through=ALL_WAITING)
        if old.is_bound is UNSET and owner in accounts and is_own_target:
            new = replace(new, is_bound=True)  # it stays personal after the account is revoked
        elif _drops_by_old_default(old):
            new = replace(new, settings=replace(old.settings, on_full="refuse"))
            refusing.append((old.tenant, row.name))
        if webhook is not None and old.url_account is None and (name := accounts.get(owner)) is not None:
            # The account is only a guess, which must not make the queue personal at the next start.
            holder = old.secret_account or name
            new = replace(new, url_account=name, secret_account=holder, is_bound=old.is_bound is True)
        if new != old:
            changed.append(new)
    outbox.add_queues(changed)
    for tenant, name in refusing:
        log.warning(
            "the webhook %s in the tenant %s now refuses publications when it is full; to drop its oldest "
            "notifications instead, run `pubsub-cluster queue put %s --tenant %s --on-full drop_oldest`",
            *(name, tenant, name, tenant),
            extra=event("queue_migrated", tenant=tenant, queue=name),
        )


def _drops_by_old_default(stored: Definition) -> bool:
    drops = stored.settings.webhook is not None and stored.settings.on_full == "drop_oldest"
    return drops and not stored.is_on_full_chosen and stored.is_bound is not True
