"""Fits the catalogue into the address space. Its segment is sparse, but by default reserves over 30 GiB."""

import logging
from dataclasses import replace

from pubsub_cluster.base.errors import SegmentError, StartError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.shm.catalogue.store import FIRST_EPOCH, NO_COUNTS, CatalogueStore, rows_for
from pubsub_cluster.shm.segments.segment import AddressSpaceError, Owner

SUBSCRIPTIONS_MIN = 1 << 16
MAPPINGS = 4
"""During a compaction a worker maps the old catalogue, and the new one twice. The fourth is for all else."""
log = logging.getLogger("pubsub_cluster.coordinator")


def create_catalogue(limits: Limits, owner: Owner) -> tuple[CatalogueStore, Limits]:
    """Return an empty catalogue and its limits. Only the default `subscriptions_max` is lowered to fit.

    Raises
    ------
    SegmentError, StartError
    """
    is_default = limits.subscriptions_max == DEFAULT_LIMITS.subscriptions_max
    while True:
        try:
            store = _mapped(limits.subscriptions_max, owner, MAPPINGS if is_default else 1)
            break
        except AddressSpaceError as error:
            if not is_default or limits.subscriptions_max <= SUBSCRIPTIONS_MIN:
                raise StartError(
                    "the catalogue does not fit into the address space",
                    seen=f"subscriptions_max = {limits.subscriptions_max:,}",
                    remedy="Raise `ulimit -v`, or lower `limits.subscriptions_max`.",
                ) from error
            limits = replace(limits, subscriptions_max=limits.subscriptions_max // 2)
    if is_default and limits.subscriptions_max < DEFAULT_LIMITS.subscriptions_max:
        text = "the address space is small, so subscriptions_max is %s; for more, raise `ulimit -v` or set it"
        log.warning(text, f"{limits.subscriptions_max:,}")
    return store, limits


def _mapped(subscriptions_max: int, owner: Owner, mapping_count: int) -> CatalogueStore:
    store = CatalogueStore.create(rows_for(subscriptions_max), owner, FIRST_EPOCH)
    try:
        trials = [CatalogueStore.attach(store.family.name, NO_COUNTS) for _ in range(mapping_count - 1)]
    except SegmentError:
        store.family.unlink()
        raise
    for trial in trials:
        trial.family.close()
    return store
