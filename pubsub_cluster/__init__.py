"""pubsub-cluster: content-based publish/subscribe matching on one host.

The public names; each is imported when it is first used, so that a client needs no compiler.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pubsub_cluster.client import AsyncClient, Client, Matches, Notification, Pending, Subscription
    from pubsub_cluster.cluster import Cluster
    from pubsub_cluster.embedded import Engine
    from pubsub_cluster.embedded.shared.index import SharedIndex
    from pubsub_cluster.language.dialects.sns_messages import sns_event
    from pubsub_cluster.language.errors import (
        AuthenticationError,
        BusyError,
        CallerError,
        ClusterError,
        DomainError,
        DuplicateIdError,
        EventError,
        ExpressionError,
        ForbiddenError,
        LimitError,
        PoisonBatchError,
        ProtocolError,
        PubSubError,
        QuotaError,
        ReplyTimeoutError,
        SchemaConflictError,
        SegmentError,
        StartError,
        StoreError,
        TextSyntaxError,
        UnknownIdError,
        UnknownQueueError,
        WindowError,
    )
    from pubsub_cluster.language.limits import Limits
    from pubsub_cluster.language.lint.findings import Finding
    from pubsub_cluster.language.schema import Attribute, Schema
    from pubsub_cluster.language.syntax.python_form import any_attribute, attr, point
    from pubsub_cluster.language.user_warnings import (
        EventValueWarning,
        PubSubWarning,
        RefusedEventWarning,
        SubscriptionWarning,
    )
    from pubsub_cluster.preview.report import Preview
    from pubsub_cluster.readers import read_batches, read_events, read_subscriptions

__all__ = [
    "AsyncClient",
    "Attribute",
    "AuthenticationError",
    "BusyError",
    "CallerError",
    "Client",
    "Cluster",
    "ClusterError",
    "DomainError",
    "DuplicateIdError",
    "Engine",
    "EventError",
    "EventValueWarning",
    "ExpressionError",
    "Finding",
    "ForbiddenError",
    "LimitError",
    "Limits",
    "Matches",
    "Notification",
    "Pending",
    "PoisonBatchError",
    "Preview",
    "ProtocolError",
    "PubSubError",
    "PubSubWarning",
    "QuotaError",
    "RefusedEventWarning",
    "ReplyTimeoutError",
    "Schema",
    "SchemaConflictError",
    "SegmentError",
    "SharedIndex",
    "StartError",
    "StoreError",
    "Subscription",
    "SubscriptionWarning",
    "TextSyntaxError",
    "UnknownIdError",
    "UnknownQueueError",
    "WindowError",
    "any_attribute",
    "attr",
    "point",
    "read_batches",
    "read_events",
    "read_subscriptions",
    "sns_event",
]

_HOMES = {
    "AsyncClient": "client",
    "Attribute": "language.schema",
    "AuthenticationError": "language.errors",
    "BusyError": "language.errors",
    "CallerError": "language.errors",
    "Client": "client",
    "Cluster": "cluster",
    "ClusterError": "language.errors",
    "DomainError": "language.errors",
    "DuplicateIdError": "language.errors",
    "Engine": "embedded",
    "EventError": "language.errors",
    "ExpressionError": "language.errors",
    "Finding": "language.lint.findings",
    "ForbiddenError": "language.errors",
    "LimitError": "language.errors",
    "Limits": "language.limits",
    "Matches": "client",
    "Notification": "client",
    "Pending": "client",
    "PoisonBatchError": "language.errors",
    "Preview": "preview.report",
    "ProtocolError": "language.errors",
    "PubSubError": "language.errors",
    "PubSubWarning": "language.user_warnings",
    "EventValueWarning": "language.user_warnings",
    "RefusedEventWarning": "language.user_warnings",
    "QuotaError": "language.errors",
    "ReplyTimeoutError": "language.errors",
    "Schema": "language.schema",
    "SchemaConflictError": "language.errors",
    "SegmentError": "language.errors",
    "SharedIndex": "embedded.shared.index",
    "StartError": "language.errors",
    "StoreError": "language.errors",
    "Subscription": "client",
    "SubscriptionWarning": "language.user_warnings",
    "TextSyntaxError": "language.errors",
    "UnknownIdError": "language.errors",
    "UnknownQueueError": "language.errors",
    "WindowError": "language.errors",
    "any_attribute": "language.syntax.python_form",
    "attr": "language.syntax.python_form",
    "read_batches": "readers",
    "read_events": "readers",
    "read_subscriptions": "readers",
    "sns_event": "language.dialects.sns_messages",
    "point": "language.syntax.python_form",
}


def __getattr__(name: str) -> Any:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"pubsub_cluster.{home}"), name)


def __dir__() -> list[str]:
    return sorted(__all__)
