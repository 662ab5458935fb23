"""Tiny values for the coordinator's constants, so that a few events reach the code for millions."""

import functools
import importlib
import sys

TINY = {
    "queues.store.chunk_cache": {"CACHE_SIZE_BYTES_MAX": (4_000, 30_000), "READ_CHUNKS_MAX": (1, 4)},
    "queues.consuming.consumers": {"INDEXED_PER_TURN": (3, 20), "LOOKED_AHEAD": (2,)},
    "queues.consuming.erasure": {"STEP_ROWS": (3,)},
    "queues.consuming.gathering": {"STEP_CHUNKS": (2,)},
    "queues.backlog.dead_letters": {"STEP_ITEMS": (1, 3)},
    "queues.routing.intake": {
        "AT_ONCE_MATCHES_MAX": (4, 20),
        "CHUNK_SIZE_BYTES": (100, 600),
        "SPLIT_ROWS": (2,),
    },
    "queues.backlog.lanes": {"REPLAYED_RUN_MAX": (2,), "STEP_ITEMS": (1, 3)},
    "queues.backlog.merging": {"UNMERGED_MAX": (1, 3), "MERGED_SHARES": (8,)},
    "queues.deduplication.planning": {
        "AT_ONCE_ALERTS_MAX": (8,),
        "AT_ONCE_MODELS_MAX": (4,),
        "AT_ONCE_KEYS_MAX": (3,),
    },
    "queues.deduplication.expiry": {"PAGE_ROWS": (8,), "INTERVAL_S": (0.5,), "PAUSE_S": (0.1,)},
    "queues.backlog.outbox": {"STEP_SHARES": (1, 3), "NARROWED_ENTRIES_MIN": (2,), "NARROWED_RATIO": (2,)},
    "queues.backlog.progress": {"CHECKPOINT_CREDIT": (0, 4)},
    "queues.store.outbox_store": {"FREE_PAGES_KEPT": (0,), "PAGES_PER_SHRINK": (2,)},
    "queues.deduplication.retest": {"STEP_MATCHES": (2,)},
    "queues.consuming.searches": {"STEP_ROWS": (30,)},
    "queues.recording.recorder": {"OUTSTANDING_MAX": (2, 4)},
    "queues.backlog.shares": {"SEARCHED_STATES": (4,)},
    "queues.deduplication.bases": {"KNOWN_SIZE_BYTES": (0, 500), "STEP_ROWS": (4,)},
    "queues.deduplication.comparison": {"STEP_PAIRS": (4,), "NEW_PAIRS_MAX": (3, 30)},
    "queues.deduplication.crowding": {"FIRST_EVENTS_MIN": (2,), "MATCHES_PER_RUN_MIN": (0,)},
    "queues.store.state.reading": {"LISTED_KEYS": (3,)},
    "queues.deduplication.table": {
        "FILTER_SIZE_BYTES": (4, 64),
        "CACHE_SIZE_BYTES": (0, 2_000),
        "CROWDED_SIZE_BYTES": (1, 60),
        "READ_KEYS": (3,),
        "READ_SIZE_BYTES": (200,),
        "STALE_BITS_MIN": (-40,),
    },
    "queues.store.state.writing": {"DELETED_ROWS": (3,), "DELETED_MARKS": (6,), "KEPT_SIZE_BYTES": (1, 60)},
    "queues.deduplication.selection": {
        "MERGED_ALERTS_MAX": (0, 1),
        "SPARSE_RATIO": (1,),
        "LARGE_BATCH_MATCHES_MIN": (0,),
    },
    "queues.recording.large_batches.buckets": {"STEP_MATCHES": (8, 32)},
    "queues.recording.large_batches.deduplication": {"STEP_WITHDRAWALS": (2,)},
    "queues.recording.large_batches.writer": {"WRITE_SIZE_BYTES": (300, 2_000), "CACHED_SIZE_BYTES": (500,)},
    "queues.deduplication.newest": {"JOURNAL_ENTRIES": (20, 60), "STEP_ENTRIES": (2,)},
    "queues.deduplication.open_alarms": {"STEP_ROWS": (2,), "STEP_SIZE_BYTES": (100,), "LISTING_S_MAX": (0,)},
    "queues.deduplication.timers": {
        "PAGE_ROWS": (2,),
        "PAGE_SIZE_BYTES": (100,),
        "REPORTED_SIZE_BYTES_MAX": (100,),
    },
    "events.batches": {"LIVE_MATCHES_MAX": (16,)},
    "events.clear_when": {"TASK_EVENTS": (4,)},
    "events.publish_queue": {"SMALL_EVENTS_MAX": (3,), "WAITING_MAX": (8,)},
    "queues.commands": {"ERASURE_S_MAX": (0.002,)},
    "handlers.publish": {"COUNTED_MATCHES_MAX": (40,)},
    "identities": {"SLICE_ROWS": (8,)},
    "listeners.rows": {"SCATTERED_ROWS_MIN": (1,)},
    "runner": {"WORK_S": (1e-5,), "START_S": (1e-4,)},
    "storage.rewrite": {"STEP_SIZE_BYTES": (500,), "STEP_ROWS": (3,), "STEP_KEYS": (2,)},
    "subscriptions.rule_facts": {"STEP_MATCHES": (2,)},
    "subscriptions.rule_texts": {"CACHE_SIZE_BYTES_MAX": (2_000,), "STEP_SIZE_BYTES": (1_000,)},
    "transport.reply_cache": {"REPLIES_MAX": (4,)},
}
SHARED = ("STEP_MATCHES", "BUSY_RETRY_AFTER_S")
"""Changed also in the modules that import them."""
TINY_SHARE = 0.6
PACE = {
    # Fewer turns are spent on waiting and on hopeless retries.
    ("client.session", "SILENCE_S"): 0.15,
    ("coordinator.events.publish_queue", "BUSY_RETRY_AFTER_S"): 0.05,
}


def shrink(patch, random):
    """Make a random choice of the limits tiny; return their names."""
    chosen = {
        (f"coordinator.{module}", name): random.choice(values)
        for module, limits in TINY.items()
        for name, values in limits.items()
        if random.random() < TINY_SHARE
    }
    if random.random() < TINY_SHARE:
        chosen["alerts.packing", "PACK_ALERTS_MAX"] = 4
        chosen["alerts.copying", "COPIED_MIN"] = chosen["alerts.columns", "COMPARED_MIN"] = 2
        chosen["workers.chains.run_finder", "BASE_ROWS_MIN"] = 1
        chosen["alerts.newcomers", "NEWCOMERS_MIN"] = 2
    for (module, name), value in (PACE | chosen).items():
        for holder in _holders(module, name):
            patch.setattr(holder, name, value)
    return {name for _, name in chosen}


@functools.cache
def _holders(module, name):
    home = importlib.import_module(f"pubsub_cluster.{module}")
    if name not in SHARED:
        return [home]
    modules = [one for key, one in sys.modules.items() if key.startswith("pubsub_cluster.coordinator")]
    return [one for one in modules if vars(one).get(name) is getattr(home, name)]
