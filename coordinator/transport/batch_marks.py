"""Remembers which batches have been carried out, long after their replies are evicted.

The clients' ids are a random prefix and a count, so consecutive ones share a block of bits. No time limit
applies, because a client resends for as long as its caller has chosen.

A retry over HTTP has a new request id, so its batch id is marked instead. A caller may reuse such an id for
other events, and that mark therefore includes a hash of the content.
"""

from collections import OrderedDict
from collections.abc import Hashable

from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.protocol.batch_ids import HTTP_PUBLISHER, counted_batch, counted_request, is_generated

BLOCK_BITS = 1_024
BLOCKS_MAX = 65_536  # of all tenants; each takes less than 400 bytes
CONTENT_BITS = 32
type Mark = tuple[int, int, int]  # the hash that names a block, the mask of the batch's bits, and those


def mark_of(
    credential: Hashable, publisher: str, batch_id: str, request: str, content: object
) -> Mark | None:
    """Return a batch's mark, or None if it has no counted id.

    A request id is never reused, so one bit is enough. But an HTTP client's retry reaches the coordinator
    under a new request id. Its batch id is a caller's choice, so that mark holds a hash of the content.
    """
    found, width = counted_request(request), 1
    is_relayed = unqualified(publisher).startswith(HTTP_PUBLISHER) and not is_generated(batch_id, request)
    if (is_relayed or found is None) and (chosen := counted_batch(batch_id)):
        found, width = chosen, CONTENT_BITS
    if found is None:
        return None
    block, shift = divmod(int(found[2]) * width, BLOCK_BITS)
    mask = (1 << width) - 1
    return hash((credential, publisher, found[1], block)), mask << shift, (hash(content) & mask or 1) << shift


class BatchMarks:
    """At `BLOCKS_MAX`, the tenant with the most blocks loses the one that was marked longest ago."""

    def __init__(self) -> None:
        self._blocks: dict[str, OrderedDict[int, int]] = {}  # by tenant
        self._block_count = 0

    def has(self, tenant: str, mark: Mark) -> bool:
        """Return whether a batch is known to have been carried out."""
        blocks = self._blocks.get(tenant)
        return blocks is not None and blocks.get(mark[0], 0) & mark[1] == mark[2]

    def add(self, tenant: str, mark: Mark) -> None:
        """Note that a batch has been carried out."""
        if (blocks := self._blocks.get(tenant)) is None:
            blocks = self._blocks[tenant] = OrderedDict()
        bits = blocks.pop(mark[0], 0)
        blocks[mark[0]] = bits & ~mark[1] | mark[2]
        if bits:
            return
        if self._block_count < BLOCKS_MAX:
            self._block_count += 1
        else:
            max(self._blocks.values(), key=len).popitem(last=False)
