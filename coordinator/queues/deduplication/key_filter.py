"""Says without the disk that a key has no state, as for a new listing or a normal sensor."""

from collections.abc import Sequence

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.system.memory import untouched_zeros

SIZE_BYTES = 16 << 20  # with 20 million keys, one new key in seven is looked up in vain

_THREE, _SEVEN = np.uint64(3), np.uint64(7)
_BITS = (1 << np.arange(8)).astype(np.uint8)


class KeyFilter:
    """One bit for many keys, which is set if any of them has had state.

    A start does not read the keys. Each read of the disk lists some more, in the order of SQLite's index.

    Attributes
    ----------
    unlisted : int or None
        The signed key from which on the filter knows nothing, if any.
    bit_count : int
        About how many bits are set.
    """

    def __init__(self, is_empty: bool) -> None:
        self._bytes, self._mask = untouched_zeros(SIZE_BYTES, np.uint8), np.uint64(SIZE_BYTES - 1)
        self.unlisted: int | None = None if is_empty else INT64_MIN
        self.bit_count = 0

    def may_have(self, keys: U8) -> Mask:
        """Return False for keys that certainly have no state."""
        found: Mask = self._bytes[keys >> _THREE & self._mask] & _BITS[keys & _SEVEN] != 0
        return found if self.unlisted is None else found | (keys.view(np.int64) >= self.unlisted)

    def add(self, keys: Sequence[int]) -> None:
        """Take keys that have state, signed or not."""
        data, mask = self._bytes.data, len(self._bytes) - 1
        for key in keys:
            if not data[at := key >> 3 & mask] & (bit := 1 << (key & 7)):
                data[at] |= bit
                self.bit_count += 1

    def add_listed(self, keys: Sequence[int], are_last: bool) -> None:
        """Take the stored keys from `unlisted`, or an earlier value of it, on."""
        self.add(keys)
        if are_last or keys[-1] == INT64_MAX:
            self.unlisted = None
        elif self.unlisted is not None:
            self.unlisted = max(self.unlisted, keys[-1] + 1)
