"""Keeps what the coordinator needs after a restart in the data directory: change log, schema and settings.

The catalogue in shared memory does not outlast the coordinator, so the change log is the source of truth for
subscriptions. A start recovers from a snapshot (`registry.snapshots`) and the later changes in the log. The
queues have a file of their own, in `coordinator.queues.store`.

Start with `change_log`.
"""
