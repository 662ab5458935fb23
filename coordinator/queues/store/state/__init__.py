"""Stores the alert state, which is what queues with a key or a cooldown remember of earlier matches.

The state is in the outbox's file, so that one transaction commits a publication's notifications together with
the alerts that it has changed.

The poll loop uses `deduplication.table`, which has a cache and a filter in front of the disk. It passes
`jobs` to the outbox's threads, which run `reading` and `writing` on the tables of `schema`.

An alert names its subscription by the handle, because every edit and compaction changes the catalogue row. A
damaged row is deleted and never replaced by older state, which could silence an alert.
"""
