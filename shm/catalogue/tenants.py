"""Finds the tenants of catalogue rows from their owners' qualified names (`base.tenants`)."""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.tenants import MARK, tenant_key, tenant_of
from pubsub_cluster.shm.catalogue.reader import CatalogueReader


class RowTenants:
    """The tenant keys of one catalogue's rows."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self._catalogue = catalogue
        self._owner_count = 0
        self._keys: I8 = np.zeros(1, np.int64)  # by owner; the last is 0 and stands for all later owners

    def follow(self, owner_count: int) -> bool:
        """Read the owners added since the last call; return whether any owner has a named tenant."""
        first, columns = self._owner_count, self._catalogue.columns
        if owner_count > first:
            initials = columns.heap[columns.owner_name_start[first:owner_count]]
            marked = (first + np.flatnonzero(initials == ord(MARK[0]))).tolist()
            if marked and len(self._keys) <= owner_count:
                self._keys = np.append(self._keys, np.zeros(owner_count, np.int64))
            for owner_idx in marked:
                self._keys[owner_idx] = tenant_key(tenant_of(self._catalogue.owner_name(owner_idx)))
            self._owner_count = owner_count
        return len(self._keys) > 1

    def of(self, rows: I4 | I8) -> I8:
        """Return the tenant key of each row; `follow` must have read their owners."""
        return self._keys.take(self._catalogue.columns.owner.take(rows), mode="clip")
