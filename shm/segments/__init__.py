"""Shared-memory segments, and the table of the columns in them.

Start with `columns`.
"""
