"""Sorts the events of a task that has `Chaining` into chains; see `shm.buffers.match_runs`.

With several shards, each passes on the chains with its matches, and the task that merges them makes the runs.
"""

from collections.abc import Collection, Sequence

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY
from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import mixed, run_starts, with_end
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.tenants import event_tenants
from pubsub_cluster.protocol.queues import Key
from pubsub_cluster.shm.buffers.match_runs import arrays_in
from pubsub_cluster.workers.kernels.chains.runs import Chains


def chains_of(payload: Payload, keys: Sequence[Key], refused: Collection[int], shapes: U8 | None) -> Chains:
    """Return the chains of a batch, with every event still to be matched. `shapes` are hashes, if known."""
    header, count = payload.header, payload.header["event_count"]
    names, has_key = np.zeros(count, np.uint64), np.zeros(count, np.bool_)
    for key in keys:
        hashes = event_keys(header, payload.buffers, refused, key)
        names, has_key = mixed(names) + hashes, has_key | (hashes != NO_KEY)
    names += event_tenants(header).view(np.uint64)
    names = (names if shapes is None else names + shapes) * has_key
    order = names.argsort(kind="stable")
    starts = run_starts(names := names[order], np.arange(count) * (names == 0))
    numbers = np.arange(count) if shapes is None else np.sort(shapes).searchsorted(shapes)
    return Chains(
        order=order.astype(np.int32),
        shapes=numbers.astype(np.int32),
        bounds=with_end(starts, count).astype(np.int32),
        names=names[starts].view(np.int32),
        is_matched=np.ones(count, np.int32),
        change_offsets=np.zeros(count + 1, np.int32),
        changes=np.zeros(0, np.int32),
    )


def events_to_match(chains: Chains) -> I8:
    """Return the events whose changes are not known, ascending."""
    events: I8 = np.sort(chains.order[chains.is_matched != 0]).astype(np.int64)
    return events


def chains_in(results: Sequence[bytes]) -> Chains:
    """Return the chains that go with the shards' results.

    The shards agree, except that a worker without kernels matches all events against all rows.
    """
    found = [Chains._make(one.copy() for one in arrays_in(result)) for result in results]
    return max(found, key=lambda one: np.count_nonzero(one.is_matched))
