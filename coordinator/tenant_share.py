"""Keeps one tenant from taking all slots under a cluster-wide limit."""

from __future__ import annotations

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenants import DEFAULT_TENANT

HELD_PER_FREE_MAX = 4
"""A tenant gets four fifths of what the others leave. The default tenant is the owner's, and is exempt."""


def check_share(tenant: str, held: int, free: int, what: str, remedy: str, limit_name: str) -> None:
    """Raise `LimitError` unless a tenant that has `held` slots may take one of the `free` ones."""
    if tenant != DEFAULT_TENANT and held >= max(1, HELD_PER_FREE_MAX * (free - 1)):
        raise LimitError(
            f"too many {what} in this tenant; the remaining ones are reserved for others",
            seen=held + 1,
            limit=held,
            remedy=remedy,
            limit_name=limit_name,
        )
