"""The outbox's SQLite file: its formats, its migrations and all its statements.

Import from the submodules; the package exports nothing.
"""
