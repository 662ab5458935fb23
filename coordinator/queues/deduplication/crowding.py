"""Predicts whether a tenant's next publication is about crowded keys, whose matches should come as runs.

Runs take a worker some time that keys which are all new would not repay. A wrong guess only costs time.
"""

import numpy as np

from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.grouping import distinct, is_among, lengths_of
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.table import Found
from pubsub_cluster.coordinator.queues.routing.intake import Matched

CREDIT_MAX = 4  # after so many publications in a row without crowded keys, the guess changes
FIRST_EVENTS_MIN = 1_000  # so large a first batch may have too many matches to list
MATCHES_PER_RUN_MIN = 4


class Crowding:
    """What each tenant's latest publications were like."""

    def __init__(self) -> None:
        self._credits: dict[str, int] = {}

    def is_likely(self, tenant: str, event_count: int) -> bool:
        """Return the guess for a publication of so many events."""
        return event_count > 1 and bool(self._credits.get(tenant, event_count >= FIRST_EVENTS_MIN))

    def note(self, matched: Matched, keys: U8, found: Found | None) -> None:
        """Take a publication, its keys for each source in turn, and their alerts if these were read."""
        tenant, runs = tenant_of(matched.publisher), matched.runs
        is_crowded = runs is not None and (
            len(runs.tokens) > 0 or runs.counts().sum() > MATCHES_PER_RUN_MIN * len(runs.rows)
        )
        if not is_crowded and found is not None and found.is_crowded:
            counts = lengths_of(matched.matches.offsets) if runs is None else runs.counts()
            is_known = is_among(keys, distinct(np.array(found.packs.keys, np.uint64))).reshape(
                -1, len(counts)
            )
            is_crowded = 2 * counts[is_known.all(0)].sum() >= counts.sum()
        credit = self._credits.get(tenant, 0)
        self._credits[tenant] = min(2 * credit + 1, CREDIT_MAX) if is_crowded else max(credit - 1, 0)
