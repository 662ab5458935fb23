"""Remembers with one bit each which batches have been carried out, long after their replies are evicted.

The clients' ids are a random prefix and a count, so consecutive ones share a block of bits. No time limit
applies, because a client resends for as long as its caller has chosen.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Hashable
from typing import TypeAlias

BLOCK_BITS = 1_024
BLOCKS_MAX = 65_536  # of all tenants; each takes less than 400 bytes
Mark: TypeAlias = tuple[int, int]  # the hash that names a block, and the bit's index

_counted = re.compile(r"((?:b-)?[0-9a-f]{16})-([1-9][0-9]{0,17})").fullmatch


def mark_of(sender: Hashable, batch_id: str, request: str) -> Mark | None:
    """Return the place of a batch's bit, or None if neither id is a counted one.

    The batch id comes first: an HTTP client's retry reaches the coordinator under a new request id.
    """
    if (found := _counted(batch_id) or _counted(request)) is None:
        return None
    block, bit_idx = divmod(int(found[2]), BLOCK_BITS)
    return hash((sender, found[1], block)), bit_idx


class BatchMarks:
    """At `BLOCKS_MAX`, the tenant with the most blocks loses the one that was marked longest ago."""

    def __init__(self) -> None:
        self._blocks: dict[str, OrderedDict[int, int]] = {}  # by tenant
        self._block_count = 0

    def has(self, tenant: str, mark: Mark) -> bool:
        """Return whether a batch is known to have been carried out."""
        blocks = self._blocks.get(tenant)
        return blocks is not None and blocks.get(mark[0], 0) >> mark[1] & 1 == 1

    def add(self, tenant: str, mark: Mark) -> None:
        """Note that a batch has been carried out."""
        if (blocks := self._blocks.get(tenant)) is None:
            blocks = self._blocks[tenant] = OrderedDict()
        bits = blocks.pop(mark[0], 0)
        blocks[mark[0]] = bits | 1 << mark[1]
        if bits:
            return
        if self._block_count < BLOCKS_MAX:
            self._block_count += 1
        else:
            max(self._blocks.values(), key=len).popitem(last=False)
