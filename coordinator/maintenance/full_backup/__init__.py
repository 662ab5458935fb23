"""Makes a full backup: a copy of a running cluster's data directory, on which ``start`` can run.

The copy holds what a crash would have left, so the cluster need not stop while the copy is made.

`writing` has the steps. `live_database` reads the SQLite files while the coordinator writes them, and
`target` puts the copy in place. `watch` gives up a backup that hangs, and `last_backup` remembers how the
latest backup went. `recovery` starts a cluster from a copy.
"""
