"""Full backups: a copy of a running cluster's data directory, on which ``start`` runs.

`writing` has the steps. `live_database` reads the SQLite files, and `target` puts the copy in place.
`watch` gives up a backup that hangs, and `last_backup` remembers how the latest went.
`recovery` starts from a copy.
"""
