"""The outbox's SQLite file: its formats, their migrations and all its statements.

The outbox uses SQLite because SQLite already handles torn writes and full disks. The file is separate from
the change log, which a restore replaces. Threads do the reading and writing, so that the poll loop can go on
while the disk works.

Start with `outbox_store`. Import from the submodules; the package exports nothing.
"""
