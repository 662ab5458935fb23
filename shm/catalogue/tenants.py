"""Finds the tenants of catalogue rows from their owners' qualified names (`base.tenants`)."""

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.tenants import MARK, TENANT_ATTRIBUTE, prefix_of, tenant_key, tenant_of
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, names_of, pack_catalogue
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import clause_ranges

_UNREAD = -1
MANY_OWNERS = 256
LARGE_TENANT_SHARE = 32  # comparing all names with a prefix pays if one in so many has it


class RowTenants:
    """The tenant keys of one catalogue's rows. An owner's name is decoded only when it is needed."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self._catalogue = catalogue
        self._owner_count = 0
        self._keys: I8 = np.zeros(1, np.int64)  # by owner; the last is 0 and stands for all later owners

    def follow(self, owner_count: int) -> bool:
        """Read the owners added since the last call; return whether any owner has a named tenant."""
        first, columns = self._owner_count, self._catalogue.columns
        if owner_count > first:
            initials = columns.heap[columns.owner_name_start[first:owner_count]]
            marked = first + np.flatnonzero(initials == ord(MARK[0]))
            if len(marked) and len(self._keys) <= owner_count:
                self._keys = np.append(self._keys, np.zeros(owner_count, np.int64))
            self._keys[marked] = _UNREAD
            self._owner_count = owner_count
        return len(self._keys) > 1

    def of(self, rows: I4 | I8) -> I8:
        """Return the tenant key of each row; `follow` must have read their owners."""
        owners = self._catalogue.columns.owner.take(rows)
        keys = self._keys.take(owners, mode="clip")
        if _UNREAD not in keys:
            return keys
        unread = np.maximum(owners[keys == _UNREAD], 0)
        while (count := len(unread)) >= MANY_OWNERS:
            self._read_tenant_of(unread.item(count // 2), unread)
            unread = unread[self._keys[unread] == _UNREAD]
            if (count - len(unread)) * LARGE_TENANT_SHARE < count:
                break
        for owner_idx in np.unique(unread).tolist():
            self._keys[owner_idx] = tenant_key(tenant_of(self._catalogue.owner_name(owner_idx)))
        return self._keys.take(owners, mode="clip")

    def _read_tenant_of(self, owner_idx: int, owners: I4) -> None:
        """Set the keys of those `owners` that are of the same named tenant as one owner."""
        tenant, columns = tenant_of(self._catalogue.owner_name(owner_idx)), self._catalogue.columns
        if prefix := prefix_of(tenant).encode():
            start, is_own = columns.owner_name_start[owners], columns.owner_name_size[owners] >= len(prefix)
            for offset, byte in enumerate(prefix):
                is_own &= columns.heap[offset:].take(start, mode="clip") == byte
            self._keys[owners[is_own]] = tenant_key(tenant)


def tenants_of(catalogue: CatalogueReader, rows: I4 | I8) -> I8:
    """Return the tenant key of each of a few rows. Unlike `RowTenants`, it looks at no other owner."""
    columns = catalogue.columns
    owners, at = np.unique(columns.owner[rows], return_inverse=True)
    is_marked = owners >= 0
    is_marked[is_marked] = columns.heap[columns.owner_name_start[owners[is_marked]]] == ord(MARK[0])
    keys = np.zeros(len(owners), np.int64)
    keys[is_marked] = [tenant_key(tenant_of(catalogue.owner_name(one))) for one in owners[is_marked].tolist()]
    return keys[at]


def without_tenant(packed: PackedCatalogue) -> PackedCatalogue:
    """Return the rows of one tenant as if it were the default one: without its prefix and its equality."""
    reader, counts = CatalogueReader.over(packed), packed.counts
    skipped = len(prefix_of(tenant_of(reader.subscription_id(0)))) if counts.rows else 0
    if not skipped:
        return packed
    columns, rows = reader.columns, np.arange(counts.rows, dtype=np.int32)
    names = names_of(columns, "attribute", slice(counts.attributes))
    reserved = [number for number, name in enumerate(names) if name == TENANT_ATTRIBUTE]
    is_dropped = np.isin(columns.literal, 2 * np.flatnonzero(np.isin(columns.predicate_attribute, reserved)))
    first, _, is_program = clause_ranges(columns, rows)
    # A program ends with the AND that joins the equality to the rest.
    is_dropped[columns.literal_start[first[is_program] + 1] - 1] = True
    dropped_before = np.flatnonzero(is_dropped).searchsorted(columns.literal_start)
    id_start, id_text = reader.subscription_ids(rows, skipped)
    stripped = columns._replace(
        id_start=id_start.astype(np.uint32),
        id_text=np.frombuffer(id_text, np.uint8),
        literal_start=(columns.literal_start - dropped_before).astype(np.uint32),
        literal=columns.literal[~is_dropped],
        owner_name_start=columns.owner_name_start + skipped,
        owner_name_size=columns.owner_name_size - skipped,
    )
    return pack_catalogue(stripped, counts, 0)
