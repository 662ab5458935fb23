"""Keeps one tenant, or one owner's accounts, from taking all slots under a cluster-wide limit."""

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenants import DEFAULT_TENANT

HELD_PER_FREE_MAX = 4
"""A tenant gets four fifths of what the others leave. The default tenant is the owner's, and is exempt."""


def check_share(tenant: str, held: int, free: int, what: str, remedy: str, limit_name: str) -> None:
    """Raise `LimitError` unless a tenant that has `held` slots may take one of the `free` ones."""
    if tenant != DEFAULT_TENANT and not has_share(held, free):
        raise _reserved(f"{what} in this tenant", held, remedy, limit_name)


def free_for_tenant(tenant: str, held: int, free: int) -> int:
    """Return how many of the `free` slots a tenant that has `held` ones can still take."""
    if tenant == DEFAULT_TENANT:
        return free
    return (HELD_PER_FREE_MAX * free - held) // (HELD_PER_FREE_MAX + 1)


def check_owner_share(held: int, free: int, what: str, remedy: str, limit_name: str) -> None:
    """Raise `LimitError` unless an owner with `held` slots may take one of those that its tenant has left."""
    if not has_share(held, free):
        raise _reserved(f"{what} of this owner", held, remedy, limit_name)


def has_share(held: int, free: int) -> bool:
    """Return whether someone who has `held` slots would stay within four fifths with one more."""
    return held < max(1, HELD_PER_FREE_MAX * (free - 1))


def _reserved(what: str, held: int, remedy: str, limit_name: str) -> LimitError:
    condition = f"too many {what}; the remaining ones are reserved for others"
    return LimitError(condition, seen=held + 1, limit=held, remedy=remedy, limit_name=limit_name)
