"""Removes from a batch's error what an account that is confined to one owner may not see."""

import logging

from pubsub_cluster.base.deadline import DEADLINE_REMEDY
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.tenants import unqualified

log = logging.getLogger("pubsub_cluster.coordinator")


def hide_other_owners(error: PubSubError, owner: str) -> None:
    """Change `error` so that it shows no subscription but those of the qualified `owner`."""
    limit_name = error.fields.get("limit_name")
    if limit_name == "matches_per_batch_max":
        error.seen = None  # it counts other owners' matches
    elif limit_name in ("batch_deadline_s", "check_steps_max"):
        if error.fields.get("subscription_owner") == unqualified(owner):
            return
        log.warning("refused a batch: %s", error)
        remedy = DEADLINE_REMEDY if limit_name == "batch_deadline_s" else error.remedy
        error.seen, error.remedy = None, f"{remedy} The cluster's log names the cause."
        error.fields = {"limit_name": limit_name}
