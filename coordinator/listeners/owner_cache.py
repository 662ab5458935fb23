"""Remembers a number for each owner that has matched, at a cost that does not depend on the others."""

import weakref
from collections.abc import Callable, Iterable

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.system.memory import untouched_zeros

_SHIFT = 2  # so that 0, which a fresh page has, means unknown


class OwnerCache:
    """The results, at least -1, of ``look_up(catalogue, owner_idx)`` for the owners of one catalogue."""

    def __init__(self, look_up: Callable[[CatalogueReader, I4], Iterable[int]]) -> None:
        self._look_up = look_up
        self._known: I4 = np.zeros(0, np.int32)
        self.clear()

    def clear(self) -> None:
        """Forget all results."""
        self._catalogue: Callable[[], CatalogueReader | None] = lambda: None

    def numbers(self, owner_idx: I4, catalogue: CatalogueReader, owner_count: int) -> I4:
        """Return the result for each owner, all of which are below `owner_count`."""
        if catalogue is not self._catalogue() or len(self._known) < owner_count:
            # Over-allocate, so that each new owner does not reset the cache.
            self._known = untouched_zeros(2 * owner_count, np.int32)
            self._catalogue = weakref.ref(catalogue)
        found: I4 = self._known.take(owner_idx)
        if np.count_nonzero(found) < len(found):
            unknown = np.unique(owner_idx[found == 0])
            self._known[unknown] = [number + _SHIFT for number in self._look_up(catalogue, unknown)]
            found = self._known.take(owner_idx)
        found -= _SHIFT
        return found
