"""Validates, commits and applies changes to the catalogue.

Start with `registry`, then `change_queue`.
"""
