"""Runs storage jobs in the background: snapshots, log compaction, backups, restores and imports.

Such a job may read all stored subscriptions, which takes too long for the poll loop. Jobs therefore run one
at a time in the *maintenance process*, a child with a low priority, while the coordinator goes on serving.

Start with `jobs`, which schedules them. `process` is the child's entry point.
"""
