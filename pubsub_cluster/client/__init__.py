"""Blocking and asyncio clients for a running cluster.

The two clients share their calls and their connection logic, and differ in how they wait, so that a feature
is written only once. They reach the cluster over ZeroMQ and do not import Numba. The only shared memory that
they map is the broadcast ring, from which they read multicast notifications.

Start with `client`. The calls are in `operations.calls`, and `session` connects them to `transport`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pubsub_cluster.calls.changes import KEEP, Subscription
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.client.client import Client
from pubsub_cluster.client.durable import AsyncDurableListener, DurableListener
from pubsub_cluster.client.listener import AsyncListener, Listener
from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.client.pending import AsyncPending, Pending
from pubsub_cluster.client.queue_items import Alarm, QueueItem, QueueItems

if TYPE_CHECKING:
    from pubsub_cluster.client.aio import AsyncClient

__all__ = [
    "KEEP",
    "Alarm",
    "AsyncClient",
    "AsyncDurableListener",
    "AsyncListener",
    "AsyncPending",
    "Client",
    "DurableListener",
    "Listener",
    "Matches",
    "Notification",
    "Pending",
    "QueueItem",
    "QueueItems",
    "Subscription",
]


if not TYPE_CHECKING:  # or a type checker would accept every misspelt name

    def __getattr__(name: str) -> Any:
        if name == "AsyncClient":  # asyncio takes as long to import as all the rest
            from pubsub_cluster.client.aio import AsyncClient

            return AsyncClient
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
