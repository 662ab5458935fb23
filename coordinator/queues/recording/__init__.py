"""Turns each matched batch into a record for the outbox, and tracks the record until it is committed.

Import from the submodules; the package exports nothing.
"""
