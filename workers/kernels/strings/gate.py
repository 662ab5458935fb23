"""Finds the groups of text predicates that each event needs (`workers.encoding.gate`)."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.scalars import int64

NO_SLOT, SLOT_BITS = 0, 32
"""In a key: the default tenant, or any value. It is the slot of a missing value, which is never an entry."""


class GateTable(NamedTuple):
    """K keys, each with the groups that an event needs if it has the key's two labels."""

    key: I8  # [K], ascending: the label slot of a tenant << SLOT_BITS | that of a value
    mask: U1  # [K * W]
    label_start: I8
    tenant_attribute: int  # or -1


@leaf
def _add_mask(key: int, table: GateTable, needed: U1, event: int) -> None:
    first, stop = int64(0), int64(len(table.key))
    while first < stop:
        middle = (first + stop) >> 1
        if table.key[middle] < key:
            first = middle + 1
        else:
            stop = middle
    if first < len(table.key) and table.key[first] == key:
        for at in range(needed.shape[1]):
            needed[event, at] |= table.mask[first * needed.shape[1] + at]


@kernel
def mark_needed(entries: tuple[I8, I4, I4], tenants: I8, table: GateTable, needed: U1) -> None:
    """Fill `needed` = uint8[n + 2, W], all zero: each event's mask, their union and their intersection.

    `entries` is as in `EncodedBatch`. `tenants` has each event's key; if it is empty, all are 0.
    """
    start, attribute, label = entries
    event_count = needed.shape[0] - 2
    for at in range(needed.shape[1]):
        needed[event_count + 1, at] = 0xFF
    for event in range(event_count):
        first, stop = start[event], start[event + 1]
        for own in range(first, stop + 1):  # the last turn is for the default tenant, which has no label
            if own < stop and attribute[own] == table.tenant_attribute:
                tenant = (table.label_start[attribute[own]] + label[own]) << SLOT_BITS
            elif own == stop and (len(tenants) == 0 or tenants[event] == 0):
                tenant = int64(NO_SLOT)
            else:
                continue
            _add_mask(tenant | NO_SLOT, table, needed, event)
            for entry in range(first, stop):
                if entry != own:
                    slot = table.label_start[attribute[entry]] + label[entry]
                    _add_mask(tenant | slot, table, needed, event)
        for at in range(needed.shape[1]):
            needed[event_count, at] |= needed[event, at]
            needed[event_count + 1, at] &= needed[event, at]
