"""Stored formats: packed containers, layout folders and groups of changes.

Start with `packed_file`.
"""
