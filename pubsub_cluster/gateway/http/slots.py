"""Counts what callers hold for a long time, so that no tenant or owner takes all of it."""

import contextlib
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.base.tenant_share import free_for_tenant, has_share
from pubsub_cluster.base.tenants import DEFAULT_TENANT


class Slots:
    """A limit of the gateway, shared by the rule of `tenant_share`.

    `condition` and `remedy` are those of the error at the limit.
    """

    def __init__(self, count_max: int, condition: str, remedy: str) -> None:
        self._count_max, self._condition, self._remedy = count_max, condition, remedy
        self._count = 0
        self._held: Counter[tuple[str, str | None]] = Counter()  # by tenant and owner; None for all of them

    @contextlib.contextmanager
    def hold(self, identity: Mapping[str, Any]) -> Iterator[None]:
        """Hold one slot for a caller, given its `Caller.identity`; raises `BusyError`."""
        tenant, owner = identity["tenant"], identity["owner"]
        self._check(tenant, owner)
        keys = {(tenant, None), (tenant, owner)}
        self._count += 1
        self._held.update(keys)
        try:
            yield
        finally:
            self._count -= 1
            for key in keys:
                self._held[key] -= 1
                if not self._held[key]:
                    del self._held[key]

    def _check(self, tenant: str, owner: str | None) -> None:
        free, held, own = self._count_max - self._count, self._held[tenant, None], self._held[tenant, owner]
        if free <= 0:
            raise BusyError(self._condition, limit=self._count_max, remedy=self._remedy)
        if tenant != DEFAULT_TENANT and not has_share(held, free):
            raise self._reserved("in this tenant", held)
        if owner is not None and not has_share(own, free_for_tenant(tenant, held, free)):
            raise self._reserved("for this owner", own)

    def _reserved(self, whose: str, held: int) -> BusyError:
        condition = f"{self._condition} {whose}; the remaining places are reserved for others"
        return BusyError(condition, seen=held + 1, limit=held, remedy=self._remedy)
