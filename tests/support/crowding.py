"""Lets a simulated cluster treat a few alerts as it treats the thousands of a crowded key, or never do so."""

from pubsub_cluster.coordinator.queues.deduplication import crowding, table
from pubsub_cluster.coordinator.queues.store.state import writing
from pubsub_cluster.workers.chains import run_finder


def treat_keys_as_crowded(patch, has_runs=lambda: True):
    patch.setattr(table, "CROWDED_SIZE_BYTES", 1)
    patch.setattr(writing, "KEPT_SIZE_BYTES", 1)
    patch.setattr(run_finder, "BASE_ROWS_MIN", 1)
    patch.setattr(crowding.Crowding, "is_likely", lambda *_: has_runs())


def treat_no_key_as_crowded(patch):
    patch.setattr(table, "CROWDED_SIZE_BYTES", 10**9)
    patch.setattr(writing, "KEPT_SIZE_BYTES", 10**9)
    patch.setattr(crowding.Crowding, "is_likely", lambda *_: False)
