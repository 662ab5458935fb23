"""The options of a keyed stream, which are those of a keyed queue."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.protocol.queues import QueueSettings, read_settings

_ONLY_IN_CLUSTERS = {"silence_s", "outage_s", "digest_s", "digest_at", "webhook"}


def keyed_settings(others: Collection[str], **given: Any) -> QueueSettings | None:
    """Return None for a stream without a key; raises `CallerError`. `others` names its further options."""
    for name in sorted(_ONLY_IN_CLUSTERS.intersection(others)):
        raise CallerError(f"a stream has no `{name}`", remedy="Use a cluster's queue for it.")
    settings = read_settings(given)
    if settings.hold_s is not None and not settings.event_time:
        raise CallerError(
            "a stream has no timers, so `hold_s` needs `event_time`",
            remedy="Add it, or use a cluster's queue for a source that reports only changes.",
        )
    if settings.key is not None:
        return settings
    for name in filter(given.get, ("cooldown_s", "key_ttl_s")):
        raise CallerError(
            f"on Spark, `{name}` needs a `key`",
            remedy="Give the attribute that says what an event is about, or use a cluster's queue.",
        )
    return None
