"""Many lists of ids in one array, which grow by being moved to its end."""

from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.papers.topss.algorithms.counting_kernels import repack

CAPACITY_MIN = 1 << 10
SLACK = 4
"""Size of a repacked arena relative to the total capacity of its lists."""


class Arena:
    """Growable id lists in one array.

    Attributes
    ----------
    slots : int64[lists, 3]
        Offset, length and capacity of each list.
    ids : int32[...]
    top : int64[1]
        High-water mark of `ids`.
    """

    def __init__(self, lists: int = 0) -> None:
        self.slots: I8 = np.zeros((lists, 3), np.int64)
        self.ids: I4 = np.empty(CAPACITY_MIN, np.int32)
        self.top: I8 = np.zeros(1, np.int64)

    @property
    def arrays(self) -> tuple[Any, Any, Any]:
        """The kernel arguments."""
        return self.slots, self.ids, self.top

    @property
    def bytes(self) -> int:
        """Bytes of the slots and of the lists, including spare capacity."""
        return int(self.slots.nbytes) + self.ids.itemsize * int(self.slots[:, 2].sum())

    def reserve(self, lists: int) -> None:
        """Ensure at least this many lists."""
        if lists > len(self.slots):
            more = max(lists - len(self.slots), len(self.slots))
            self.slots = np.append(self.slots, np.zeros((more, 3), np.int64), axis=0)

    def repack(self, wanted: int) -> None:
        """Compact the arena and leave space for `wanted` more ids."""
        room = int(self.slots[:, 2].sum())
        packed = np.empty(max(CAPACITY_MIN, SLACK * room, room + wanted), np.int32)
        self.top[0] = repack(self.arrays, packed)
        self.ids = packed

    def take(self, number: int) -> I4:
        """Empty a list; return the ids that it had."""
        first, size, _ = self.slots[number].tolist()
        self.slots[number, 1] = 0
        return self.ids[first : first + size].copy()
