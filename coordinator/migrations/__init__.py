"""Brings what earlier releases stored up to date, once a start has opened it.

A migration without which a file cannot be read lies beside its reader, in a lower layer:

- the outbox: `coordinator.queues.store.outbox_migration` and `alert_migration`
- alerts whose keys were hashed in two ways: `coordinator.queues.deduplication.split_keys`
- searches with the old defaults: `language.dialects.stored_searches`
- the state of keyed streams: `pipeline.keyed.migration`

`coordinator.upgrade_trial` loads the rules before anything is converted, so that a failed upgrade changes
nothing.
"""
