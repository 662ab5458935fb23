"""The data directory: change log, snapshots, schema and settings.

Start with `change_log`.
"""
