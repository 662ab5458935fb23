"""The tenants of a batch's events, which the coordinator writes into the header of its slab chunk.

`check_header` refuses the field from clients. Without it, all events belong to the default tenant.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, NumberEntries, RawBatch

TENANTS_FIELD = "tenants"
"""Two lists: the tenant key and the event count of each publication in the batch."""


def event_tenants(header: Mapping[str, Any]) -> I8:
    """Return the tenant key of each event."""
    keys, counts = header.get(TENANTS_FIELD) or ([0], [header["event_count"]])
    return np.array(keys, np.int64).repeat(counts)


def raw_with_tenants(raw: RawBatch, keys: I8) -> RawBatch:
    """Set the tenant attribute of each accepted event, replacing any that the publisher supplied."""
    event = np.delete(np.arange(raw.event_count, dtype=np.int32), list(raw.refused))
    entries = AttributeEntries(NumberEntries(event, keys[event], np.zeros(len(event))))
    wide = raw.wide and {name: found for name, found in raw.wide.items() if name != TENANT_ATTRIBUTE}
    return raw._replace(attributes={**raw.attributes, TENANT_ATTRIBUTE: entries}, wide=wide or None)
