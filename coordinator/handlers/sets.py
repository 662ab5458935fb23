"""The `sets` request: the named sets of a tenant, or the members of one."""

from __future__ import annotations

from typing import Any

from pubsub_cluster.base.tenants import check_label, qualified, tenant_of, unqualified
from pubsub_cluster.shm.files.details import Members


def sets(named: dict[str, Members], name: Any, tenant: str) -> dict[str, int]:
    """Return the size of each set by name or, with a `name`, the digests of its members by id."""
    if name is not None:
        return named.get(qualified(tenant, check_label(name, "set")), Members()).digests
    mine = sorted(key for key in named if tenant_of(key) == tenant)
    return {unqualified(key): len(named[key].digests) for key in mine}
