"""Stores the alert state: what queues with a key or a cooldown remember.

The poll loop uses `deduplication.table`, which has a cache and a filter in front of the disk. It passes
`jobs` to the outbox's threads, which run `reading` and `writing` on the tables of `schema`.
"""
