"""Applies a ``put`` to the settings of an existing queue.

An omitted setting keeps its value, so that changing one cannot widen a queue's owners or end its
deduplication. Null resets a setting. A webhook's URL and header values are credentials that no listing shows,
so a caller cannot be expected to know them, and must not be able to send them elsewhere.
"""

from typing import Any

import msgspec

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.coordinator.queues.backlog.queues import NO_ACCOUNT, NO_SECRET, NO_URL, Definition
from pubsub_cluster.protocol.queues import QueueSettings, Webhook, read_settings

ALTERNATIVES = {
    "owners": "owner_prefix",
    "owner_prefix": "owners",
    "digest_s": "digest_at",
    "digest_at": "digest_s",
}
"""A queue has only one setting of each pair, so giving one replaces the other."""
KEPT_NOTE = "The queue keeps its other settings; to remove one, give it as null or None, or use --reset."


def changed_settings(before: Definition, given: object) -> QueueSettings:
    """Return the settings of a request, completed by the stored ones; raises `CallerError`."""
    try:
        return read_settings(_with_kept(before, given) if isinstance(given, dict) else given)
    except CallerError as error:  # the setting at fault may be a stored one
        error.remedy = f"{error.remedy or ''} {KEPT_NOTE}".lstrip()
        raise


def _with_kept(before: Definition, given: dict[str, Any]) -> dict[str, Any]:
    kept: dict[str, Any] = msgspec.to_builtins(before.settings)
    for name, alternative in ALTERNATIVES.items():
        if given.get(name) not in (None, 0):
            del kept[alternative]
    settings = kept | given
    if kept["webhook"] is not None and isinstance(given.get("webhook"), dict):
        settings["webhook"] = kept["webhook"] | given["webhook"]
    if not settings.get("digest_at") and "time_zone" not in given:
        del settings["time_zone"]
    has_same_owner = settings.get("owners") in ([before.sole_owner], (before.sole_owner,))
    if before.is_bound is True and not has_same_owner and "on_full" not in given:
        del settings["on_full"]  # it dropped only because it was one user's own
    return settings


def gives_webhook_field(given: object, name: str) -> bool:
    """Return whether the settings of a request state a field of the webhook."""
    return isinstance(given, dict) and isinstance(given.get("webhook"), dict) and name in given["webhook"]


def check_kept_credentials(before: Definition, webhook: Webhook, given: object, account: str) -> None:
    """Raise `CallerError` if a new URL is a listed one, or would get header values meant for another."""
    if (stored := before.settings.webhook) is None or not gives_webhook_field(given, "url"):
        return
    if webhook.url == stored.origin and (stored.url != stored.origin or before.suspended == NO_URL):
        raise CallerError(
            "the webhook's URL lacks its path, as in a listing",
            remedy="Give the whole URL, or omit it to keep the stored one. To post to the root, add a `/`.",
        )
    if not stored.headers or gives_webhook_field(given, "headers"):
        return
    is_own_target = webhook.origin == stored.origin and account in (NO_ACCOUNT, before.headers_holder)
    if before.suspended in (NO_SECRET, NO_URL) and not all(stored.headers.values()):
        condition = "the webhook was restored without its header values"
    elif webhook.url != stored.url and not is_own_target:
        condition = "the webhook's stored headers are not sent to another host, or to another account's URL"
    else:
        return
    raise CallerError(
        condition,
        seen=sorted(stored.headers),
        remedy="Give the headers again with the URL, or reset them: `headers` as null, or `--reset header`.",
    )
