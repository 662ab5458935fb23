"""Background storage jobs: snapshots, backups, restores and imports.

Start with `jobs`.
"""
