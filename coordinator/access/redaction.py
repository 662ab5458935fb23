"""Keeps other tenants' ids and patterns out of the errors that workers report about a batch."""

from __future__ import annotations

import logging

from pubsub_cluster.language.errors import LimitError, PubSubError
from pubsub_cluster.language.tenants import tenant_of, unqualified

log = logging.getLogger("pubsub_cluster.coordinator")


def redacted(error: PubSubError, tenant: str) -> PubSubError:
    """Return a batch's error as its publisher may see it in a catalogue that tenants share."""
    if not isinstance(error, LimitError) or not isinstance(error.seen, str):
        return error
    # Only this limit names a subscription. A pattern is shared by all that use it, so it has no tenant.
    if error.fields.get("limit_name") == "check_steps_max" and tenant_of(error.seen) == tenant:
        seen, remedy = unqualified(error.seen), error.remedy
    else:
        log.warning("refused a batch of the tenant %s: %s", tenant, error)
        seen, remedy = None, f"The cluster's log names the cause. {error.remedy or ''}"
    return LimitError(error.condition, seen=seen, limit=error.limit, remedy=remedy, **error.fields)
