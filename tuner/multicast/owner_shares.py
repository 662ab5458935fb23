"""Subsets of a catalogue's owners: a modulo partition or an explicit set."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

import numpy as np

from pubsub_cluster.language.arrays import I4
from pubsub_cluster.tuner.multicast.grid import Bools


class OwnerPartition(NamedTuple):
    """The owners with ``owner % of == number``."""

    number: int = 0
    of: int = 1

    def has(self, owner: I4) -> Bools:
        """Return which owners are in the partition; -1 (no owner) never is."""
        found: Bools = (owner >= 0) & (owner % self.of == self.number)
        return found


class OwnerSet(NamedTuple):
    """An explicit set of owners.

    Attributes
    ----------
    is_chosen : bool[owners + 1]
        Indexed by owner; the last item, for -1 (no owner), is False.
    """

    is_chosen: Bools

    @classmethod
    def of(cls, owners: I4, owner_count: int) -> OwnerSet:
        """Return the set of `owners` out of `owner_count`."""
        is_chosen = np.zeros(owner_count + 1, np.bool_)
        is_chosen[owners] = True
        return cls(is_chosen)

    def has(self, owner: I4) -> Bools:
        """Return which owners are in the set; -1 (no owner) never is."""
        found: Bools = self.is_chosen[owner]
        return found


Share: TypeAlias = OwnerPartition | OwnerSet


ALL_OWNERS = OwnerPartition()
