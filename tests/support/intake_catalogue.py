"""A stand-in for the catalogue that routing reads."""

from types import SimpleNamespace

import numpy as np

from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.queues.routing.intake import Matched

NAMES = ["a", "ab", "abc", "b", "é", "éa"]


class Catalogue:
    """Row i has the id ``s<i>``, the handle i + 1 and the owner ``NAMES[i % 6]``."""

    def __init__(self, tenant, row_count=30):
        names = [qualified(tenant, name).encode() for name in NAMES]
        sizes = np.array(list(map(len, names)))
        self.columns = SimpleNamespace(
            owner=np.arange(row_count, dtype=np.int32) % len(NAMES),
            handle=np.arange(1, row_count + 1, dtype=np.uint64),
            heap=np.frombuffer(b"".join(names), np.uint8),
            owner_name_start=np.cumsum(sizes) - sizes,
            owner_name_size=sizes,
        )

    def id_sizes(self, rows):
        return np.diff(self.subscription_ids(rows)[0])

    def subscription_ids(self, rows, _skip_bytes=0):
        ids = [b"s%d" % row for row in rows]
        return np.cumsum([0, *map(len, ids)]), b"".join(ids)

    def matched(self, tenant, events):
        rows = np.array([row for event in events for row in event], np.int32)
        merged = Merged(np.cumsum([0, *map(len, events)]), rows)
        publisher = qualified(tenant, "p")
        return Matched(publisher, "b", 0, 5, merged, self, len(NAMES), lambda at: [b"%d" % one for one in at])
